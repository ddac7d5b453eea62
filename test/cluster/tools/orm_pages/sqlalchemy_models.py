"""SQLAlchemy's models of the shop. Their columns and foreign keys are reflected from the database."""

from sqlalchemy import Table
from sqlalchemy.ext.declarative import DeferredReflection
from sqlalchemy.orm import DeclarativeBase, relationship


class Base(DeclarativeBase):
    pass


class Reflected(DeferredReflection):
    __abstract__ = True


class Customer(Reflected, Base):
    __tablename__ = "customer"
    addresses = relationship("Address")
    purchases = relationship("Purchase", back_populates="customer")


class Address(Reflected, Base):
    __tablename__ = "address"


class Category(Reflected, Base):
    __tablename__ = "category"


class Tag(Reflected, Base):
    __tablename__ = "tag"


class Product(Reflected, Base):
    __tablename__ = "product"
    category = relationship("Category")
    tags = relationship("Tag", secondary="product_tag")
    reviews = relationship("Review", order_by="Review.id")


class Purchase(Reflected, Base):
    __tablename__ = "purchase"
    customer = relationship("Customer", back_populates="purchases")
    address = relationship("Address")
    lines = relationship("Line")


class Line(Reflected, Base):
    __tablename__ = "line"
    product = relationship("Product")


class Review(Reflected, Base):
    __tablename__ = "review"
    customer = relationship("Customer")


class Job(Reflected, Base):
    __tablename__ = "job"


def reflect(engine):
    Reflected.prepare(engine)
    Table("product_tag", Base.metadata, autoload_with=engine)
