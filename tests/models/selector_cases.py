"""Label selectors with their verdicts, which tests/real/test_label_selector_real.py confirms with an API server."""


def expression(key, operator, *values):
    return {"matchExpressions": [{"key": key, "operator": operator} | ({"values": [*values]} if values else {})]}


LONGEST_KEY = f"{'p' * 253}/{'n' * 63}"
LABELS = {
    "bare": {},
    "web": {"app": "web"},
    "db": {"app": "db", "tier": "back"},
    "blank": {"app": ""},
    "odd": {"in": "notin", LONGEST_KEY: "v" * 63},
}

VALID = [
    ({}, {*LABELS}),
    ({"matchLabels": None, "matchExpressions": None}, {*LABELS}),
    ({"matchLabels": {}, "matchExpressions": []}, {*LABELS}),
    ({"matchLabels": {"app": "web"}}, {"web"}),
    ({"matchLabels": {"app": ""}}, {"blank"}),
    ({"matchLabels": {"app": "", "tier": "back"}}, set()),
    ({"matchLabels": {"app": "db", "tier": "back"}}, {"db"}),
    ({"matchLabels": {"in": "notin", LONGEST_KEY: "v" * 63}}, {"odd"}),
    (expression("app", "In", "web", "db"), {"web", "db"}),
    (expression("app", "In", ""), {"blank"}),
    (expression("app", "In", "web", ""), {"web", "blank"}),
    (expression("app", "NotIn", "web"), {"bare", "db", "blank", "odd"}),
    (expression("app", "NotIn", "", "web"), {"bare", "db", "odd"}),
    (expression("app", "Exists"), {"web", "db", "blank"}),
    (expression("app", "DoesNotExist"), {"bare", "odd"}),
    (expression("in", "In", "notin"), {"odd"}),
    ({"matchExpressions": [{"key": "tier", "operator": "Exists", "values": []}]}, {"db"}),
    ({"matchExpressions": [{"key": "tier", "operator": "Exists", "values": None}]}, {"db"}),
    ({"matchLabels": {"app": "db"}} | expression("tier", "DoesNotExist"), set()),
]
"""Each selector, with the names of the `LABELS` that it selects."""

_KEYS = ["", "a b", "a,b", "!a", "-a", "a/", "/a", "a/b/c", "A.b/c", "é", "a\n", "n" * 64, f"p{LONGEST_KEY}"]
_VALUES = ["web,tier", "a b", " a", "a)", "a=b", "a/b", "-a", "é", "a\n", "v" * 64]
_FIELDS = [
    {"app": "web"},
    {"matchlabels": {"app": "web"}},
    {"matchLabels": {"app": 1}},
    {"matchLabels": ["app"]},
    {"matchExpressions": {"key": "app"}},
    {"matchExpressions": [None]},
    {"matchExpressions": [{"key": "app"}]},
    {"matchExpressions": [{"key": "app", "operator": "In", "values": "web"}]},
    {"matchExpressions": [{"key": "app", "operator": "Exists", "value": "web"}]},
    "app=web",
]

INVALID = [
    *(({"matchLabels": {key: "web"}}, "a key") for key in _KEYS),
    *((expression(key, "Exists"), "a key") for key in _KEYS),
    *(({"matchLabels": {"app": value}}, "a value") for value in _VALUES),
    *((expression("app", "In", "web", value), "a value") for value in _VALUES),
    *((expression("app", operator, "1"), "an operator") for operator in ("in", "Equals", "Gt", "")),
    *((expression("app", operator), "In and NotIn") for operator in ("In", "NotIn")),
    *((expression("app", operator, "web"), "In and NotIn") for operator in ("Exists", "DoesNotExist")),
    *((selector, "it takes only") for selector in _FIELDS),
]
"""Each selector, with the start of its explanation."""
