"""The `kube-informer` command, with the subcommands `scan`, `watch`, `drain` and `demo`."""
