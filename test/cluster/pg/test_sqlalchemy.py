"""SQLAlchemy and Alembic over TLS and SCRAM: creating a schema, the ORM's round trip, reflection and migrations."""

import asyncio
import datetime
import decimal
import ssl
import uuid

import pytest
import sqlalchemy as sa
from alembic import command
from alembic.autogenerate import compare_metadata, produce_migrations
from alembic.config import Config
from alembic.migration import MigrationContext
from alembic.operations import Operations
from sqlalchemy import orm
from sqlalchemy.dialects import postgresql
from sqlalchemy.ext.asyncio import create_async_engine

from harness import pg


class Base(orm.DeclarativeBase):
    pass


class Author(Base):
    __tablename__ = "authors"
    __table_args__ = ({"comment": "People who write"},)
    id = orm.mapped_column(sa.Integer, primary_key=True)
    name = orm.mapped_column(sa.String(40), nullable=False, unique=True, comment="As printed")
    nickname = orm.mapped_column(sa.String)
    token = orm.mapped_column(sa.Uuid)
    joined = orm.mapped_column(sa.DateTime(timezone=True), server_default=sa.func.now())
    books = orm.relationship("Book", order_by="Book.id", cascade="all, delete", passive_deletes=True)


class Book(Base):
    __tablename__ = "books"
    __table_args__ = (sa.CheckConstraint("price >= 0", name="not_negative"),)
    id = orm.mapped_column(sa.BigInteger, sa.Identity(), primary_key=True)
    author_id = orm.mapped_column(sa.ForeignKey("authors.id", ondelete="CASCADE"), nullable=False, index=True)
    title = orm.mapped_column(sa.Text, nullable=False)
    price = orm.mapped_column(sa.Numeric(10, 2), server_default="0")
    rating = orm.mapped_column(sa.Double)
    is_sold = orm.mapped_column(sa.Boolean, server_default=sa.false())
    printed = orm.mapped_column(sa.Date)
    cover = orm.mapped_column(sa.LargeBinary)
    details = orm.mapped_column(postgresql.JSONB)


@pytest.fixture(scope="module")
def engine(pg_cluster):
    engine = sa.create_engine("postgresql+psycopg://", connect_args=pg.parameters(pg_cluster[0]))
    Base.metadata.create_all(engine)
    yield engine
    engine.dispose()


def round_trip(connection):
    """Adds, reads, changes and deletes objects, and leaves the tables empty."""
    token, printed, price = uuid.uuid4(), datetime.date(2024, 2, 29), decimal.Decimal("19.90")
    with orm.Session(connection) as session:
        books = [Book(title=f"part {n}", price=price, printed=printed, cover=b"\0", details={"n": n}) for n in range(9)]
        session.add_all([Author(name="Ann", token=token, books=books), Author(name="Bo/b", token=uuid.uuid4())])
        session.commit()
        # One INSERT has added all books. Each object must have got the key of its own row.
        assert [(book.title, book.details) for book in books] == [(f"part {n}", {"n": n}) for n in range(9)]
        ann = session.scalars(sa.select(Author).filter_by(token=token).options(orm.selectinload(Author.books))).one()
        assert (ann.books, ann.joined.utcoffset()) == (books, datetime.timedelta(0))
        assert (books[0].price, books[0].printed, books[0].cover, books[0].is_sold) == (price, printed, b"\0", False)
        totals = (
            sa.select(Author.name, sa.func.sum(Book.price)).outerjoin(Book).group_by(Author.id).order_by(Author.name)
        )
        assert session.execute(totals).all() == [("Ann", 9 * price), ("Bo/b", None)]
        assert session.scalar(sa.select(Author.name).where(Author.name.startswith("Bo/", autoescape=True))) == "Bo/b"
        parts = sa.select(Book.details["n"], Book.details[("n",)].astext).where(Book.details["n"].as_integer() == 3)
        assert session.execute(parts).all() == [(3, "3")]

        with pytest.raises(sa.exc.IntegrityError), session.begin_nested():
            session.add(Author(name="Ann"))
        upsert = postgresql.insert(Author).values(id=ann.id, name="Ann", nickname="A")
        session.execute(
            upsert.on_conflict_do_update(index_elements=["id"], set_={"nickname": upsert.excluded.nickname})
        )
        books[1].rating = 4.5
        session.commit()
        assert (ann.nickname, books[1].rating) == ("A", 4.5)

        assert session.execute(sa.delete(Author)).rowcount == 2
        session.commit()
        assert session.scalar(sa.select(sa.func.count()).select_from(Book)) == 0


def test_round_trip_over_psycopg(engine):
    with engine.connect() as connection:
        round_trip(connection)


def test_round_trip_and_reflection_over_asyncpg(engine, pg_cluster):
    found = pg.parameters(pg_cluster[1])
    options = {name: found[name] for name in ("host", "port", "user", "password")}
    options |= {"database": found["dbname"], "ssl": ssl.create_default_context(cafile=found["sslrootcert"])}

    async def run():
        other = create_async_engine("postgresql+asyncpg://", connect_args=options)
        async with other.connect() as connection:
            await connection.run_sync(round_trip)
            assert await connection.run_sync(differences, Base.metadata) == []
        await other.dispose()

    asyncio.run(run())


def migration_context(connection):
    return MigrationContext.configure(connection, opts={"compare_server_default": True})


def differences(connection, metadata):
    return compare_metadata(migration_context(connection), metadata)


def test_reflection(engine):
    books = sa.Table("books", sa.MetaData(), autoload_with=engine)
    assert [(column.name, column.type.compile(engine.dialect), column.nullable) for column in books.columns] == [
        (column.name, column.type.compile(engine.dialect), column.nullable) for column in Book.__table__.columns
    ]
    assert books.c.id.identity.start == 1
    assert [(key.target_fullname, key.ondelete) for key in books.foreign_keys] == [("authors.id", "CASCADE")]
    assert [index.name for index in books.indexes] == ["ix_books_author_id"]
    assert [check["name"] for check in sa.inspect(engine).get_check_constraints("books")] == ["not_negative"]


def test_autogenerate_finds_only_real_differences_and_migrates_them(engine):
    changed = sa.MetaData()
    Book.__table__.to_metadata(changed)
    authors = Author.__table__.to_metadata(changed)
    authors.append_column(sa.Column("country", sa.String(2)))
    sa.Index("by_country", authors.c.country)
    with engine.begin() as connection:
        assert differences(connection, Base.metadata) == []
        assert [difference[0] for difference in differences(connection, changed)] == ["add_column", "add_index"]
        context = migration_context(connection)
        migration = produce_migrations(context, changed)
        for steps, metadata in [(migration.upgrade_ops, changed), (migration.downgrade_ops, Base.metadata)]:
            for step in (step for table in steps.ops for step in table.ops):
                Operations(context).invoke(step)
            assert differences(connection, metadata) == []


ENVIRONMENT = """
from alembic import context

given = context.config.attributes
context.configure(given["connection"], target_metadata=given["metadata"], include_name=given["include_name"])
with context.begin_transaction():
    context.run_migrations()
"""


def test_alembic_writes_applies_and_reverts_revisions(engine, tmp_path):
    config = Config(tmp_path / "alembic.ini")
    config.set_main_option("script_location", str(tmp_path / "migrations"))
    command.init(config, str(tmp_path / "migrations"))
    (tmp_path / "migrations" / "env.py").write_text(ENVIRONMENT)
    config.attributes["include_name"] = lambda name, kind, _: kind != "table" or name == "shelves"

    def run(action, *arguments, **options):
        with engine.connect() as config.attributes["connection"]:
            action(config, *arguments, **options)

    def rows(text):
        with engine.connect() as connection:
            return connection.exec_driver_sql(text).all()

    def migrate(revision, *columns):
        config.attributes["metadata"] = metadata = sa.MetaData()
        shelves = sa.Table("shelves", metadata, sa.Column("id", sa.Integer, primary_key=True), *columns)
        run(command.revision, autogenerate=True, rev_id=revision)
        run(command.upgrade, "head")
        run(command.check)
        assert rows("SELECT * FROM alembic_version") == [(revision,)]
        return shelves

    shelves = migrate("first", sa.Column("label", sa.String(5)), sa.Column("width", sa.Integer))
    with engine.begin() as connection:
        connection.execute(shelves.insert().values(label="top", width=80))
    label = sa.Column("label", sa.String(20), nullable=False, comment="On the door")
    above = sa.Column("above", sa.ForeignKey("shelves.id", name="shelf_above"))
    migrate("second", label, sa.Column("width", sa.BigInteger), above, sa.UniqueConstraint("label", name="one_label"))
    assert rows("SELECT label, width, above FROM shelves") == [("top", 80, None)]
    run(command.downgrade, "first")
    assert rows("SELECT * FROM shelves") == [(1, "top", 80)]
    run(command.downgrade, "base")
    assert (rows("SELECT * FROM alembic_version"), sa.inspect(engine).has_table("shelves")) == ([], False)
    with engine.begin() as connection:
        connection.exec_driver_sql("DROP TABLE alembic_version")
