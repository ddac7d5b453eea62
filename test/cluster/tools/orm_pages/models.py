"""Django's models of the shop. The tables come from bench/orm/tables.sql, so the fields omit what only DDL needs."""

from django.db import models
from django.db.models import CASCADE, SET_NULL, ForeignKey


class Customer(models.Model):
    username = models.CharField()
    email = models.CharField()
    country = models.CharField()
    is_active = models.BooleanField()
    referrer = ForeignKey("self", SET_NULL, null=True, related_name="referred")
    created_at = models.DateTimeField()

    class Meta:
        db_table = "customer"


class Address(models.Model):
    customer = ForeignKey(Customer, CASCADE, related_name="addresses")
    city = models.CharField()
    street = models.TextField()

    class Meta:
        db_table = "address"


class Category(models.Model):
    parent = ForeignKey("self", CASCADE, null=True, related_name="children")
    name = models.CharField()

    class Meta:
        db_table = "category"


class Tag(models.Model):
    name = models.CharField()

    class Meta:
        db_table = "tag"


class Product(models.Model):
    category = ForeignKey(Category, CASCADE, related_name="products")
    sku = models.CharField()
    name = models.CharField()
    status = models.CharField()
    price = models.DecimalField(max_digits=10, decimal_places=2)
    stock = models.IntegerField()
    details = models.JSONField()
    created_at = models.DateTimeField()
    tags = models.ManyToManyField(Tag, db_table="product_tag", related_name="products")

    class Meta:
        db_table = "product"


class Purchase(models.Model):
    customer = ForeignKey(Customer, CASCADE, related_name="purchases")
    address = ForeignKey(Address, SET_NULL, null=True)
    status = models.CharField()
    total = models.DecimalField(max_digits=10, decimal_places=2)
    created_at = models.DateTimeField()
    shipped_at = models.DateTimeField(null=True)

    class Meta:
        db_table = "purchase"


class Line(models.Model):
    purchase = ForeignKey(Purchase, CASCADE, related_name="lines")
    product = ForeignKey(Product, CASCADE, related_name="lines")
    quantity = models.IntegerField()
    price = models.DecimalField(max_digits=10, decimal_places=2)

    class Meta:
        db_table = "line"


class Review(models.Model):
    product = ForeignKey(Product, CASCADE, related_name="reviews")
    customer = ForeignKey(Customer, SET_NULL, null=True, related_name="reviews")
    rating = models.IntegerField()
    is_flagged = models.BooleanField()
    body = models.TextField()
    created_at = models.DateTimeField()

    class Meta:
        db_table = "review"


class Job(models.Model):
    queue = models.CharField()
    state = models.CharField()
    priority = models.IntegerField()
    payload = models.JSONField()
    run_at = models.DateTimeField()

    class Meta:
        db_table = "job"
