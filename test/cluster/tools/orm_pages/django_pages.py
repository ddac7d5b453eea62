"""The shop's pages in Django. A page is a function; a QuerySet that it returns is then evaluated."""

from django.contrib.postgres.aggregates import ArrayAgg
from django.core.paginator import Paginator
from django.db import connection, transaction
from django.db.models import Avg, Case, Count, Exists, F, Max, OuterRef, Prefetch, Q, QuerySet, Subquery, Sum, When
from django.db.models.functions import Lower, Now, TruncDate

from bench.orm.shop import END
from tools.orm_pages import values as v
from tools.orm_pages.models import Category, Customer, Job, Line, Product, Purchase, Review, Tag

customers, products, purchases, reviews = Customer.objects, Product.objects, Purchase.objects, Review.objects
active = products.filter(status="active")
section = active.filter(category=v.LEAF_CATEGORY)
own_purchases = purchases.filter(customer=v.CUSTOMER)
purchases_of_outer = purchases.filter(customer=OuterRef("pk"))
NEWEST = "-created_at"

CATALOG = {
    "newest products": lambda: active.select_related("category").prefetch_related("tags").order_by(NEWEST)[:20],
    "section, second page": lambda: list(Paginator(section.order_by("price", "id"), 10).page(2)),
    "products in a price range": lambda: active.filter(price__range=(20, 80)).order_by("price", "id")[:20],
    "dearest products": lambda: active.filter(stock__gt=0).order_by("-price", "name")[:20],
    "products of a branch": lambda: active.filter(category__parent=v.BRANCH_CATEGORY).order_by("name")[:20],
    "products with a tag": lambda: active.filter(tags__name=v.RARE_TAG).order_by(NEWEST)[:10],
    "products with any tag": lambda: section.filter(tags__name__in=["tag1", "tag2"]).distinct().order_by("name")[:10],
    "products by color": lambda: section.filter(details__color="green").order_by("name"),
    "gifts": lambda: active.filter(details__contains={"gift": True}).order_by(NEWEST)[:10],
    "products with ratings": lambda: section.annotate(n=Count("reviews"), stars=Avg("reviews__rating")).order_by("id"),
    "products with tag names": lambda: section.values("id").annotate(
        names=ArrayAgg("tags__name", order_by="tags__name")
    ),
    "tags of a section": lambda: Tag.objects.filter(products__category=v.LEAF_CATEGORY).annotate(n=Count("products")),
    "search by prefix": lambda: products.filter(name__startswith="Lamp 99999").order_by("name")[:10],
    "product": lambda: products.select_related("category__parent").prefetch_related("tags").get(sku=v.SKU),
    "reviews of a product": lambda: reviews.filter(product=v.PRODUCT).select_related("customer").order_by(NEWEST)[:10],
    "stars of a product": lambda: reviews.filter(product=v.PRODUCT).values("rating").annotate(n=Count("id")),
    "three reviews of each": lambda: products.filter(id__in=v.CART).prefetch_related(
        Prefetch("reviews", reviews.order_by(NEWEST)[:3], to_attr="latest")
    ),
    "bought together": lambda: (
        Line.objects.filter(purchase__lines__product=v.PRODUCT)
        .exclude(product=v.PRODUCT)
        .values("product")
        .annotate(n=Count("id"))
        .order_by("-n", "product")[:5]
    ),
    "menu": lambda: Category.objects.filter(parent=v.ROOT_CATEGORY).prefetch_related("children").order_by("name"),
    "top sections": lambda: Category.objects.filter(parent__isnull=True).order_by("-id")[:5],
}

ACCOUNT = {
    "login by name or email": lambda: customers.filter(Q(username=v.EMAIL) | Q(email=v.EMAIL), is_active=True).first(),
    "password reset": lambda: customers.alias(lower=Lower("email")).get(lower=v.EMAIL.lower()),
    "name is taken": lambda: customers.filter(username=v.USERNAME).exists(),
    "profile": lambda: customers.select_related("referrer").prefetch_related("addresses").get(pk=v.CUSTOMER),
    "own purchases": lambda: own_purchases.prefetch_related("lines__product").order_by(NEWEST)[:5],
    "own delivered purchases": lambda: own_purchases.filter(status="delivered").count(),
    "own totals": lambda: own_purchases.aggregate(Sum("total"), Max("created_at"), n=Count("id", Q(status="returned"))),
    "purchase": lambda: purchases.select_related("customer", "address").get(pk=v.PURCHASE),
    "products to review": lambda: (
        products.filter(lines__purchase__customer=v.CUSTOMER)
        .exclude(reviews__customer=v.CUSTOMER)
        .distinct()
        .order_by("name")[:10]
    ),
    "activity": lambda: (
        own_purchases.values_list("id", "created_at")
        .union(reviews.filter(customer=v.CUSTOMER).values_list("id", "created_at"), all=True)
        .order_by(NEWEST, "id")[:10]
    ),
}

OFFICE = {
    "all purchases by id": lambda: list(Paginator(purchases.select_related("customer").order_by("-id"), 25).page(3)),
    "purchases after a cursor": lambda: purchases.filter(
        Q(created_at__lt=v.CURSOR_TIME) | Q(created_at=v.CURSOR_TIME, id__lt=v.CURSOR_ID)
    ).order_by(NEWEST, "-id")[:20],
    "open purchases": lambda: purchases.filter(status__in=["new", "paid"]).order_by("created_at")[:20],
    "unshipped with their age": lambda: (
        purchases.filter(shipped_at__isnull=True).annotate(age=Now() - F("created_at")).order_by("created_at")[:20]
    ),
    "purchases with line counts": lambda: (
        purchases.filter(status="new").annotate(n=Count("lines")).order_by(NEWEST)[:20]
    ),
    "sales by day": lambda: (
        purchases.filter(created_at__gte=v.WEEK_AGO)
        .values(day=TruncDate("created_at"))
        .annotate(Sum("total"))
        .order_by("day")
    ),
    "customers by prefix": lambda: customers.filter(username__startswith="dara_99999").order_by("username")[:10],
    "customers with a flag": lambda: customers.annotate(buys=Exists(purchases_of_outer)).order_by(NEWEST)[:20],
    "customers who wait": lambda: customers.filter(Exists(purchases_of_outer.filter(status="new"))),
    "customers with their last total": lambda: customers.annotate(
        last=Subquery(purchases_of_outer.order_by(NEWEST).values("total")[:1])
    ).order_by(NEWEST)[:20],
    "customers with purchase counts": lambda: customers.annotate(n=Count("purchases")).order_by("-id")[:20],
    "last purchase of each": lambda: (
        purchases.filter(customer__in=v.CART).order_by("customer_id", NEWEST).distinct("customer_id")
    ),
    "flagged reviews": lambda: reviews.filter(is_flagged=True).select_related("product").order_by(NEWEST)[:10],
    "failed jobs of a queue": lambda: Job.objects.filter(queue="mail", state="failed").order_by("-run_at")[:5],
}

WRITES = {
    "claim a job": lambda: (
        Job.objects.select_for_update(skip_locked=True)
        .filter(state="queued", run_at__lte=END)
        .order_by("-priority", "run_at")
        .first()
    ),
    "finish a job": lambda: Job.objects.filter(pk=v.JOB).update(state="done"),
    "place a purchase": lambda: purchases.create(customer_id=v.CUSTOMER, status="new", total=12, created_at=END),
    "add lines": lambda: Line.objects.bulk_create(
        Line(purchase_id=v.PURCHASE, product_id=product, quantity=1, price=5) for product in v.CART
    ),
    "take from stock": lambda: products.filter(id__in=v.CART).update(
        stock=Case(When(stock__gt=0, then=F("stock") - 1), default=0)
    ),
    "delete own reviews": lambda: reviews.filter(customer__username=v.USERNAME, rating__lt=5).delete(),
}


def run(proxy):
    connection.ensure_connection()
    for proxy.step, page in (CATALOG | ACCOUNT | OFFICE | WRITES).items():
        with transaction.atomic():
            if isinstance(result := page(), QuerySet):
                list(result)
            transaction.set_rollback(True)
    connection.close()
