"""The error that ends a run."""


class FiguresError(Exception):
    """A reason why figures cannot be published. The message says what to do."""
