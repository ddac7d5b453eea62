"""What the visitors of the pages ask for. The rows are in the shop's newest month, so they exist at every scale."""

import datetime

from bench.orm.shop import END, LAST_ID

CUSTOMER = PRODUCT = LAST_ID - 3
PURCHASE = LAST_ID - 40
JOB = LAST_ID - 12
ROOT_CATEGORY, BRANCH_CATEGORY, LEAF_CATEGORY = LAST_ID, LAST_ID - 2, LAST_ID - 8
RARE_TAG = "tag11"
USERNAME, EMAIL, SKU = f"dara_{CUSTOMER}", f"Dara.{CUSTOMER}@shop.test", f"SKU-{PRODUCT}"
CART = [LAST_ID - at for at in (3, 17, 58, 120, 301)]
YESTERDAY, WEEK_AGO = END - datetime.timedelta(days=1), END - datetime.timedelta(days=7)
# The last purchase of the previous page.
CURSOR_TIME, CURSOR_ID = END - datetime.timedelta(days=10), LAST_ID - 500
