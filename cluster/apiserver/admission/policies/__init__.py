"""ValidatingAdmissionPolicy and MutatingAdmissionPolicy: admission control with CEL expressions."""
