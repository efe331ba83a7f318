"""The path of a client's commands to the protocol: admission, batching and submission."""
