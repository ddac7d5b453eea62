"""The settings for Django's runtests.py."""

import json
import os

DATABASES = {
    alias: {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": login["dbname"],
        "TEST": {"NAME": login["dbname"]},
        **{key.upper(): login[key] for key in ("host", "port", "user", "password")},
    }
    for alias, login in json.loads(os.environ["SUITE_DATABASES"]).items()
}
TEST_RUNNER = "tools.django_suite.runner.CountingRunner"
SECRET_KEY = "only for tests"
# Django's tests assume these two.
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
USE_TZ = False
