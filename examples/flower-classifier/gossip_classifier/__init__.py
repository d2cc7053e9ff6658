"""A linear text classifier on a frozen encoder, fitted in one round."""
