// The entry point for `import`. Importing CommonJS directly would add a default export, and `export *` one named
// 'module.exports', which `require` would take for the whole of any module that passes it on.

export {
  CommitUnconfirmed,
  Disque,
  DisqueError,
  GiveUp,
  JobAborted,
  JobFailed,
  NoResult,
  Outbox,
  ProcessDied,
  Refused,
  ReplyLost,
  ResultDiscarded,
  ResultExpired,
  Snooze,
  Then,
  TimedOut,
  TryAgain,
  Unreachable,
  Unsupported,
  Worker,
} from './index.js';
