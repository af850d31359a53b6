"""Reads a kubeconfig from memory, and rejects what an untrusted one must not do.

Whoever writes a kubeconfig chooses the server, and can also name programs to run and local files to send there, such as
the pod's own service account token. So the selected cluster and user may only contain their own credentials, unless the
caller allows more.
"""

from collections.abc import Iterator

from informer._client.connection.kubeconfig import Entry, Kubeconfig, KubeContext


def find_context_in(
    content: bytes | str, name: str | None, *, allow_exec: bool, allow_auth_provider: bool, allow_files: bool
) -> KubeContext:
    """Return a context of a kubeconfig in memory. Never fall back on other kubeconfigs or on the service account.

    Raises:
        ConfigError: The content is not a usable kubeconfig, or the context needs something that is not allowed.
    """
    kubeconfig = Kubeconfig.in_memory(content)
    context = kubeconfig.context(name or kubeconfig.current or "")
    allowed = {"allow_exec": allow_exec, "allow_auth_provider": allow_auth_provider, "allow_files": allow_files}
    for entry, problem, argument in _risks(context):
        if allowed[argument] is not True:  # A string such as "false" must not count as consent.
            raise entry.error(f"{problem}, or pass {argument}=True if you trust this kubeconfig")
    return context


def _risks(context: KubeContext) -> Iterator[tuple[Entry, str, str]]:
    """Yield each field that reaches beyond the kubeconfig: its entry, the problem, and the argument that allows it."""
    cluster, user = context.cluster, context.user
    paths: list[tuple[Entry, str, object, str]] = [
        (cluster, "certificate-authority", cluster.certificate_authority, "certificate-authority-data"),
        (user, "client-certificate", user.client_certificate, "client-certificate-data"),
        (user, "client-key", user.client_key, "client-key-data"),
        (user, "tokenFile", user.token_file, "token"),
    ]
    if user.exec:
        yield user, "exec would run a program; use a token or a client certificate", "allow_exec"
    if user.auth_provider:
        yield user, "auth-provider is not allowed; use a token or a client certificate", "allow_auth_provider"
        if user.auth_provider.get("name") != "oidc":  # The gcp provider runs its `cmd-path`.
            yield user, "this auth-provider would run a program; use a token or a client certificate", "allow_exec"
        config = user.auth_provider.get("config")
        if isinstance(config, dict):
            field = "idp-certificate-authority"
            paths.append((user, field, config.get(field), f"{field}-data"))
    for entry, field, path, inline_field in paths:
        if path not in (None, ""):
            yield entry, f"{field} names a local file; use {inline_field}", "allow_files"
