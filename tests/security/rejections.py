"""Messages with which the API servers of 1.20 and 1.34, and webhooks, reject a write that has a secret."""

import json
from collections.abc import Callable
from typing import NamedTuple

POD_UPDATE = 'Pod "p" is invalid: spec: Forbidden: pod updates may not change fields other than `spec.tolerations`'
DENIED = 'admission webhook "a.test" denied the request: '


class Rejection(NamedTuple):
    """A status code, the server's message for a secret, and what remains of it. `{n}` is the secret's length."""

    code: int
    message: Callable[[str], str]
    shown: str


def compact(value):
    return json.dumps(value, separators=(",", ":"))


def stored(secret):
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"a": secret}}


def rejection(code, template, shown, *, of=compact):
    """Return a rejection whose message has `of(secret)` in place of each `$`."""
    return Rejection(code, lambda secret: template.replace("$", of(secret)), shown)


REJECTIONS = {
    "Job's template": rejection(
        422,
        'spec.template: Invalid value: {"labels":{},"Spec":{"Env":[{"Name":"PW","Value":$}]}}: field is immutable',
        "spec.template: Invalid value: {...}: field is immutable",
    ),
    "Job's template in 1.20": rejection(
        422,
        'spec.template: Invalid value: core.PodTemplateSpec{Labels:map[string]string{"a":"b"},'
        ' Env:[]core.EnvVar{core.EnvVar{Name:"PW", Value:$}}}: field is immutable',
        "spec.template: Invalid value: {...}: field is immutable",
    ),
    "list": rejection(
        422,
        "[spec.args: Invalid value: [$]: too short, spec.b: Invalid value: []string{$}: too short]",
        "[spec.args: Invalid value: {...}: too short, spec.b: Invalid value: {...}: too short]",
    ),
    "strict patch": rejection(
        422,
        '"" is invalid: patch: Invalid value: $: strict decoding error: unknown field "foo"',
        '"" is invalid: patch: Invalid value: {...}: strict decoding error: unknown field "foo"',
        of=lambda secret: compact(compact(stored(secret))),
    ),
    "pod update": rejection(
        422,
        POD_UPDATE + '\n@@ -7,7 +7,7 @@\n    "Args": [\n-    $\n+    "b"\n    ],\n@@ -15,7 +15,7 @@\n    "Env": [\n'
        '     {\n      "Name": "PW",\n-     "Value": $,\n+     "Value": "b",\n      "ValueFrom": null\n     }\n',
        POD_UPDATE + " (changed: Args, Env.Value)",
    ),
    "pod update in 1.20": rejection(
        422,
        POD_UPDATE
        + "\n\u00a0\u00a0core.PodSpec{\n\u00a0\u00a0\t... // 6 identical fields\n\u00a0\u00a0\tEnv: []core.EnvVar{\n"
        '\u00a0\u00a0\t\t{\n-\u00a0\t\t\tValue: $,\n+\u00a0\t\t\tValue: "b",\n\u00a0\u00a0\t\t},\n\u00a0\u00a0}\n',
        POD_UPDATE + " (changed: Env.Value)",
    ),
    "duplicate item": rejection(
        422,
        '[spec.a[1]: Duplicate value: {"u":$}, spec.b[1]: Duplicate value: map[string]interface {}{"u":$}]',
        "[spec.a[1]: Duplicate value: {...}, spec.b[1]: Duplicate value: {...}]",
    ),
    "duplicate item of an apply": rejection(
        500, ".spec.set: duplicate entries for key [=$]", ".spec.set: duplicate entries for key [=*** ({n} characters)]"
    ),
    "wrong type in an apply": rejection(
        500, ".spec.volumes: expected list, got &{map[a:$]}", ".spec.volumes: expected list, got {...}", of=str
    ),
    "wrong type for a string": rejection(
        500,
        ".data.a: expected string, got &value.valueUnstructured{Value:[]interface {}{$}}",
        ".data.a: expected string, got {...}",
    ),
    "missing merge key": rejection(
        500,
        "map: map[env:[map[name:A value:$]]] does not contain declared merge key: name",
        "map: {...} does not contain declared merge key: name",
        of=str,
    ),
    "pattern": rejection(
        422,
        "spec.url: Invalid value: $: spec.url in body should match '^https://a\\.test/[a-z]{1,5}'",
        "spec.url: Invalid value: *** ({n} characters): spec.url in body should match '^https://a\\.test/[a-z]{1,5}'",
    ),
    "format": rejection(
        422,
        "spec.at: Invalid value: $: spec.at in body must be of type date-time: $",
        "spec.at: Invalid value: *** ({n} characters): spec.at in body must be of type date-time: *** ({n} characters)",
    ),
    "timestamp": rejection(
        400,
        'parsing time $ as "2006-01-02T15:04:05Z07:00": cannot parse $ as "2006"',
        'parsing time *** ({n} characters) as "2006-01-02T15:04:05Z07:00": cannot parse *** ({n} characters) as "2006"',
    ),
    "decoder of 1.20": rejection(
        400,
        'ReadString: expects " or n, but found 1, error found in #10 byte of ...|$|..., bigger context ...|$|...',
        'ReadString: expects " or n, but found 1, error found in {...}',
    ),
    "missing kind": rejection(
        400, """Object 'Kind' is missing in '{"a":$}' ({"a":$ ...)""", "Object 'Kind' is missing in {...}"
    ),
    "webhook in JSON": rejection(403, DENIED + "$", DENIED + "{...}", of=lambda secret: compact(stored(secret))),
    "webhook with a spec": rejection(403, DENIED + '{"url":$}', DENIED + "{...}"),
    "webhook in Python": rejection(
        403, DENIED + "$ is weak", DENIED + "{...} is weak", of=lambda secret: repr(stored(secret))
    ),
    "webhook in Go": rejection(403, DENIED + "{Name:PW Value:$} is weak", DENIED + "{...} is weak", of=str),
}
