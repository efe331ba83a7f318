"""The commands of `concur honu`."""
