"""Reads the digests and pickles that earlier releases have stored."""
