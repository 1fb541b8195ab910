"""A rate for each customer, with the partitioned tasks of Python and Node.js."""
