// Package disque adds typed jobs to a disque cluster, and runs them.
//
// A [Task] names a queue, and the types of its data and its result. A producer calls [Task.Enqueue] with a [Client].
// A [Worker] runs the functions that [Task.Handle] has given it. Data and results travel as JSON, so the packages
// for Python, Node.js and Rust can add and run the same tasks.
//
// [Task.EnqueueNext] continues a job with a successor, and [After] makes a job the callback of a batch.
// [Task.Schedule] makes a task periodic. A [Capture] and [Task.Perform] test an application without a server.
//
// A job runs again if its worker dies before it has acknowledged the job, so make functions safe to repeat.
//
// The manual's page docs/guides/go.md is the guide to this package.
package disque
