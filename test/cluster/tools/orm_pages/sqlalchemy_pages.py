"""The shop's pages in SQLAlchemy, with psycopg. A page is a function that returns the statement to execute."""

from sqlalchemy import (
    create_engine,
    delete,
    exists,
    func,
    insert,
    literal,
    or_,
    select,
    true,
    tuple_,
    union_all,
    update,
)
from sqlalchemy.dialects import postgresql
from sqlalchemy.orm import Session, aliased, joinedload, selectinload, subqueryload

from bench.orm.shop import END
from harness import postgres
from tools.orm_pages import values as v
from tools.orm_pages.sqlalchemy_models import Category, Customer, Job, Line, Product, Purchase, Review, Tag, reflect


def newest(model, count=20):
    return select(model).order_by(model.created_at.desc()).limit(count)


def count_of(query):
    return select(func.count()).select_from(query.subquery())


def section():
    return select(Product).where(Product.category_id == v.LEAF_CATEGORY, Product.status == "active")


def subtree(root):
    tree = select(Category.id, Category.name, literal(0).label("depth")).where(Category.id == root).cte(recursive=True)
    return tree.union_all(select(Category.id, Category.name, tree.c.depth + 1).where(Category.parent_id == tree.c.id))


def breadcrumbs():
    path = select(Category).where(Category.id == v.LEAF_CATEGORY).cte(recursive=True)
    return select(path.union_all(select(Category).join(path, Category.id == path.c.parent_id)))


def last_purchases_by_rank():
    rank = func.row_number().over(partition_by=Purchase.customer_id, order_by=Purchase.created_at.desc())
    ranked = select(Purchase, rank.label("rank")).where(Purchase.customer_id.in_(v.CART)).subquery()
    return select(aliased(Purchase, ranked)).where(ranked.c.rank <= 2)


def customers_with_last_purchase():
    last = newest(Purchase, 1).where(Purchase.customer_id == Customer.id).lateral()
    return newest(Customer).add_columns(last.c.total).outerjoin(last, true())


def products_with_review_counts():
    counts = select(Review.product_id, func.count().label("n")).group_by(Review.product_id).subquery()
    return section().add_columns(func.coalesce(counts.c.n, 0)).outerjoin(counts, counts.c.product_id == Product.id)


def feed():
    parts = (select(literal(each.__name__).label("kind"), each.id, each.created_at) for each in (Purchase, Review))
    events = union_all(*parts).subquery()
    return select(events).order_by(events.c.created_at.desc(), events.c.kind).limit(20)


def queued():
    return select(Job.id).where(Job.state == "queued").order_by(Job.priority.desc(), Job.run_at)


def register_or_change():
    row = {"username": v.USERNAME, "email": "new@shop.test", "country": "PT", "is_active": True, "created_at": END}
    statement = postgresql.insert(Customer).values(row)
    return statement.on_conflict_do_update(index_elements=["username"], set_={"country": statement.excluded.country})


CATALOG = {
    "newest products": lambda: newest(Product).options(joinedload(Product.category), selectinload(Product.tags)),
    "newest products, joined reviews": lambda: newest(Product, 10).options(joinedload(Product.reviews)),
    "section, second page": lambda: section().order_by(Product.price.desc(), Product.id).offset(10).limit(10),
    "size of a section": lambda: count_of(section()),
    "prices of a section": lambda: section().with_only_columns(func.min(Product.price), func.max(Product.price)),
    "price limits": lambda: select(func.min(Product.price), func.max(Product.price)),
    "cheapest of three sections": lambda: (
        select(Product)
        .where(Product.category_id.in_([v.LEAF_CATEGORY - at for at in range(3)]))
        .order_by(Product.price, Product.id)
        .limit(10)
    ),
    "products after a name": lambda: (
        select(Product).where(Product.name > "Kettle 9999800").order_by(Product.name).limit(20)
    ),
    "products with a tag": lambda: newest(Product, 10).where(Product.tags.any(Tag.name == v.RARE_TAG)),
    "heavy products": lambda: section().where(Product.details["weight"].as_integer() > 20),
    "products without reviews": lambda: newest(Product, 10).where(~Product.reviews.any()),
    "products with review counts": products_with_review_counts,
    "search by name or code": lambda: (
        select(Product).where(or_(Product.name.startswith("Clock 99999"), Product.sku == v.SKU)).order_by(Product.name)
    ),
    "product": lambda: (
        select(Product).filter_by(id=v.PRODUCT).options(selectinload(Product.reviews).joinedload(Review.customer))
    ),
    "subtree": lambda: select(subtree(v.ROOT_CATEGORY)),
    "products of a subtree": lambda: newest(Product).where(
        Product.category_id.in_(select(subtree(v.BRANCH_CATEGORY).c.id))
    ),
    "breadcrumbs": breadcrumbs,
}

ACCOUNT = {
    "login by name or email": lambda: select(Customer).where(
        or_(Customer.username == v.USERNAME, func.lower(Customer.email) == v.USERNAME)
    ),
    "email is taken": lambda: select(exists().where(func.lower(Customer.email) == func.lower(v.EMAIL))),
    "profile": lambda: select(Customer).filter_by(id=v.CUSTOMER).options(joinedload(Customer.addresses)),
    "own purchases": lambda: (
        newest(Purchase, 5).filter_by(customer_id=v.CUSTOMER).options(subqueryload(Purchase.lines))
    ),
    "own purchases by status": lambda: (
        select(Purchase.status, func.count(), func.sum(Purchase.total))
        .filter_by(customer_id=v.CUSTOMER)
        .group_by(Purchase.status)
    ),
    "purchase": lambda: (
        select(Purchase)
        .filter_by(id=v.PURCHASE)
        .options(joinedload(Purchase.address), joinedload(Purchase.lines).joinedload(Line.product))
    ),
    "has bought a product": lambda: select(
        exists().where(Purchase.customer_id == v.CUSTOMER, Purchase.lines.any(Line.product_id == v.PRODUCT))
    ),
    "referred customers": lambda: select(Customer).filter_by(referrer_id=v.CUSTOMER).order_by(Customer.username),
}

OFFICE = {
    "purchases after a cursor": lambda: (
        newest(Purchase)
        .where(tuple_(Purchase.created_at, Purchase.id) < (v.CURSOR_TIME, v.CURSOR_ID))
        .order_by(Purchase.id.desc())
    ),
    "export after an id": lambda: select(Line).where(Line.id > v.CURSOR_ID).order_by(Line.id).limit(100),
    "purchases with a rare status": lambda: (
        newest(Purchase).filter_by(status="new").options(selectinload(Purchase.customer))
    ),
    "purchases with a common status": lambda: newest(Purchase).filter_by(status="delivered").offset(40),
    "purchases by email": lambda: newest(Purchase).join(Purchase.customer).where(Customer.email == v.EMAIL),
    "purchases from a country": lambda: newest(Purchase).where(Purchase.customer.has(country="FR")),
    "purchases with their age": lambda: newest(Purchase).add_columns((func.now() - Purchase.created_at).label("age")),
    "unshipped count": lambda: count_of(select(Purchase).where(Purchase.shipped_at.is_(None))),
    "best sellers of a day": lambda: (
        select(Product.name, func.sum(Line.quantity).label("sold"))
        .select_from(Purchase)
        .join(Purchase.lines)
        .join(Line.product)
        .where(Purchase.created_at.between(v.YESTERDAY, END))
        .group_by(Product.id)
        .order_by(func.sum(Line.quantity).desc(), Product.id)
        .limit(10)
    ),
    "repeat buyers": lambda: (
        select(Purchase.customer_id, func.count())
        .group_by(Purchase.customer_id)
        .having(func.count() > 1)
        .order_by(Purchase.customer_id.desc())
        .limit(20)
    ),
    "reviewed product ids": lambda: select(Review.product_id).distinct().order_by(Review.product_id.desc()).limit(20),
    "customers with purchase counts": lambda: newest(Customer).add_columns(
        select(func.count()).where(Purchase.customer_id == Customer.id).scalar_subquery()
    ),
    "customers with their last purchase": customers_with_last_purchase,
    "last two purchases of each": last_purchases_by_rank,
    "feed": feed,
    "queue lengths": lambda: select(Job.queue, func.count()).where(Job.state == "queued").group_by(Job.queue),
}

WRITES = {
    "claim jobs": lambda: (
        update(Job)
        .where(Job.id.in_(queued().limit(5).with_for_update(skip_locked=True)))
        .values(state="running")
        .returning(Job.id, Job.payload)
    ),
    "lock a cart": lambda: select(Product).where(Product.id.in_(v.CART)).order_by(Product.id).with_for_update(),
    "add a job": lambda: insert(Job).values(queue="mail", state="queued", priority=1, payload={"to": 1}, run_at=END),
    "register or change": register_or_change,
    "ship": lambda: update(Purchase).filter_by(id=v.PURCHASE).values(status="delivered", shipped_at=END),
    "empty a purchase": lambda: delete(Line).filter_by(purchase_id=v.PURCHASE),
}


def run(proxy):
    engine = create_engine(f"postgresql+psycopg://{postgres.USER}@127.0.0.1:{proxy.port}/postgres")
    reflect(engine)
    for proxy.step, page in (CATALOG | ACCOUNT | OFFICE | WRITES).items():
        # A session that closes without a commit rolls back.
        with Session(engine) as session:
            statement = page()
            result = session.execute(statement)
            if statement.is_select:
                result.unique().all()
    engine.dispose()
