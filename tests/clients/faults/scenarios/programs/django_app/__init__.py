"""The application of the kind `django`. As a program, it is its producer."""
