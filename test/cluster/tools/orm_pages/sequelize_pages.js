// The shop's models and pages in Sequelize. The argument is the port of the recorder's proxy.
'use strict';

const { Sequelize, DataTypes, Op, col, fn, literal, where } = require('sequelize');

const { BIGINT, BOOLEAN, DATE, DECIMAL, INTEGER, JSONB, STRING, TEXT } = DataTypes;
const db = new Sequelize(`postgres://postgres@127.0.0.1:${process.argv[2]}/postgres`, {
  logging: false,
  // With one connection, a page's statements are in the transaction that `main` opens, and have a fixed order.
  pool: { max: 1 },
  define: { freezeTableName: true, timestamps: false },
});

const model = (name, columns) =>
  db.define(name, { id: { type: BIGINT, primaryKey: true, autoIncrement: true }, ...columns });
const Customer = model('customer', {
  username: STRING, email: STRING, country: STRING, is_active: BOOLEAN, created_at: DATE,
});
const Address = model('address', { city: STRING, street: TEXT });
const Category = model('category', { name: STRING });
const Product = model('product', {
  sku: STRING, name: STRING, status: STRING, price: DECIMAL, stock: INTEGER, details: JSONB, created_at: DATE,
});
const Tag = model('tag', { name: STRING });
const ProductTag = model('product_tag', {});
const Purchase = model('purchase', { status: STRING, total: DECIMAL, created_at: DATE, shipped_at: DATE });
const Line = model('line', { quantity: INTEGER, price: DECIMAL });
const Review = model('review', { rating: INTEGER, is_flagged: BOOLEAN, body: TEXT, created_at: DATE });
const Job = model('job', { queue: STRING, state: STRING, priority: INTEGER, payload: JSONB, run_at: DATE });

for (const [parent, children] of [
  [Customer, [Address, Purchase, Review]],
  [Address, [Purchase]],
  [Category, [Product]],
  [Product, [Line, Review]],
  [Purchase, [Line]],
]) {
  for (const child of children) {
    parent.hasMany(child, { foreignKey: `${parent.name}_id` });
    child.belongsTo(parent, { foreignKey: `${parent.name}_id` });
  }
}
Customer.belongsTo(Customer, { as: 'referrer', foreignKey: 'referrer_id' });
Category.belongsTo(Category, { as: 'parent', foreignKey: 'parent_id' });
Category.hasMany(Category, { as: 'children', foreignKey: 'parent_id' });
Product.belongsToMany(Tag, { through: ProductTag, foreignKey: 'product_id', otherKey: 'tag_id' });

// The rows are in the shop's newest month, so they exist at every scale.
const LAST_ID = 10000000;
const [CUSTOMER, PRODUCT, PURCHASE, ROOT, LEAF] = [5, 5, 70, 0, 11].map((at) => LAST_ID - at);
const [USERNAME, EMAIL] = [`farah_${CUSTOMER}`, `Farah.${CUSTOMER}@shop.test`];
const CART = [5, 21, 64, 133].map((at) => LAST_ID - at);
const daysAgo = (days) => new Date(Date.UTC(2025, 0, 1 - days));
const NEWEST = ['created_at', 'DESC'];
const newest = (limit, options) => ({ order: [NEWEST], limit, ...options });
const section = { category_id: LEAF, status: 'active' };

const catalog = {
  'newest products': () => Product.findAll(newest(20, { where: { status: 'active' }, include: Category })),
  'newest products with tags': () => Product.findAll({ include: Tag, order: [NEWEST, [Tag, 'id']], limit: 10 }),
  'section, second page': () =>
    Product.findAndCountAll({ where: section, order: ['price', 'id'], offset: 10, limit: 10 }),
  'products with a tag': () => Product.findAll(newest(10, { include: { model: Tag, where: { name: 'tag7' } } })),
  'products by color': () => Product.findAll(newest(10, { where: { details: { color: 'amber' } } })),
  'products with ratings': () => Product.findAll({
    attributes: ['id', 'name', [fn('avg', col('reviews.rating')), 'stars']],
    include: { model: Review, attributes: [] },
    where: section,
    group: ['product.id'],
  }),
  'search by prefix': () =>
    Product.findAll({ where: { name: { [Op.startsWith]: 'Chair 99998' } }, order: ['name'], limit: 10 }),
  'search in a section': () => Product.findAll({ where: { ...section, name: { [Op.iLike]: '%lamp%' } } }),
  'product': () => Product.findByPk(PRODUCT, { include: [Category, Tag, { model: Review, include: Customer }] }),
  'cart': () => Product.findAll({ where: { id: CART }, include: { model: Review, ...newest(2) } }),
  'next product': () => Product.findOne({ where: { id: { [Op.gt]: PRODUCT } }, order: ['id'] }),
  'menu': () => Category.findByPk(ROOT, { include: { association: 'children', include: 'children' } }),
  'breadcrumbs': () => Category.findByPk(LEAF, { include: { association: 'parent', include: 'parent' } }),
};

const account = {
  'login by name or email': () => Customer.findOne({ where: { [Op.or]: { username: EMAIL, email: EMAIL } } }),
  'password reset': () => Customer.findOne({ where: where(fn('lower', col('email')), EMAIL.toLowerCase()) }),
  'profile': () => Customer.findOne({ where: { username: USERNAME }, include: [Address, 'referrer'] }),
  'own purchases': () => Purchase.findAndCountAll({
    where: { customer_id: CUSTOMER },
    include: { model: Line, include: Product },
    distinct: true,
    order: [NEWEST, [Line, 'id']],
    limit: 5,
  }),
  'own spending': () => Purchase.sum('total', { where: { customer_id: CUSTOMER, status: { [Op.ne]: 'returned' } } }),
  'own reviews': () => Review.findAll(newest(10, { where: { customer_id: CUSTOMER }, include: Product })),
  'purchase': () => Purchase.findByPk(PURCHASE, {
    include: [Customer, Address, { model: Line, separate: true, include: { model: Product, include: Category } }],
  }),
};

const office = {
  'purchases, fifth page': () => Purchase.findAll(newest(20, { offset: 80, include: [Customer, Address] })),
  'purchases before a time': () => Purchase.findAll(newest(20, { where: { created_at: { [Op.lt]: daysAgo(12) } } })),
  'open or disputed purchases': () => Purchase.findAll(newest(20, { where: { status: ['paid', 'disputed'] } })),
  'last shipped purchases': () =>
    Purchase.findAll({ where: { shipped_at: { [Op.not]: null } }, order: [['shipped_at', 'DESC']], limit: 20 }),
  'purchases of a product': () => Purchase.findAll({
    include: { model: Line, where: { product_id: PRODUCT } }, order: [NEWEST, [Line, 'id']], limit: 10,
  }),
  'purchases to a city': () => Purchase.findAll(newest(10, { include: { model: Address, where: { city: 'Graz' } } })),
  'statuses of a week': () => Purchase.count({ where: { created_at: { [Op.gte]: daysAgo(7) } }, group: ['status'] }),
  'last purchase id': () => Purchase.max('id'),
  'anonymous reviews': () => Review.findAll(newest(10, { where: { customer_id: null } })),
  'bad reviews of a section': () => Review.findAll(newest(10, {
    where: { rating: { [Op.lte]: 3 } }, include: { model: Product, where: { category_id: LEAF } },
  })),
  'customers without purchases': () =>
    Customer.findAll(newest(10, { include: Purchase, where: { '$purchases.id$': null }, subQuery: false })),
  'customers with review counts': () => Customer.findAll(newest(20, {
    attributes: { include: [[literal('(SELECT count(*) FROM review WHERE customer_id = customer.id)'), 'n']] },
  })),
  'drafts': () => Product.findAll({ where: { status: 'draft' }, order: [['id', 'DESC']], limit: 5 }),
};

const writes = {
  'claim a job': () => Job.findOne({
    where: { state: 'queued', queue: 'export' }, order: [['priority', 'DESC'], 'run_at'], lock: true, skipLocked: true,
  }),
  'register': () => Customer.create({
    username: 'ivo', email: 'ivo@shop.test', country: 'PT', is_active: true, created_at: daysAgo(0),
  }),
  'add a review': () => Review.create({
    product_id: PRODUCT, customer_id: CUSTOMER, rating: 4, is_flagged: false, body: 'Good.', created_at: daysAgo(0),
  }),
  'take from stock': () => Product.decrement('stock', { where: { id: PRODUCT } }),
  'change an email': () => Customer.update({ email: 'other@shop.test' }, { where: { id: CUSTOMER } }),
  'remove tags': () => ProductTag.destroy({ where: { product_id: PRODUCT } }),
};

async function main() {
  for (const [name, page] of Object.entries({ ...catalog, ...account, ...office, ...writes })) {
    await db.query(`-- step: ${name}`, { raw: true, type: 'RAW' });
    await db.query('BEGIN');
    await page();
    await db.query('ROLLBACK');
  }
  await db.close();
}

main();
