"""Former names of the errors that `inventory.load` raises, kept for compatibility. Use `inventory.errors`."""

from inventory.errors import FieldError, InvalidInventoryError

DescriptionError = InvalidInventoryError
Fault = FieldError
