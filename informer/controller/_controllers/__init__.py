"""Turn changes into keys, and give each key to a worker once the caches have synced."""
