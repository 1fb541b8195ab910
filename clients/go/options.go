package disque

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"time"
)

const (
	defaultConcurrency    = 10
	defaultEnqueueTimeout = 5 * time.Second
	defaultGrace          = 30 * time.Second
)

// An Option configures a client, a worker, a task, a job, a schedule or an outbox.
// A task takes the options of jobs too, as their defaults.
// An option that you give wins over the queue's policy, and the policy over the defaults named here.
// A worker's task gives its attempts, backoff, lease, [Keep] and [Cost] to the jobs that have none of their own.
//
// An invalid or misplaced option is an error of [Open], [Task.Enqueue] or [Worker.Run], before anything is sent.
type Option struct {
	name   string
	places place
	err    error
	apply  func(*settings)
}

// A place is a set of the functions that take options.
type place int

const (
	forClient place = 1 << iota
	forWorker
	forTask
	forJob
	forRaw
	forSchedule
	forOutbox

	forJobs = forTask | forJob
)

var placeNames = map[place]string{
	forClient: "a client", forWorker: "a worker", forTask: "a task", forJob: "one job", forRaw: "a plain queue",
	forSchedule: "a schedule", forOutbox: "an outbox",
}

// settings holds the options. A nil pointer leaves a value to the queue's policy or to the default.
type settings struct {
	tls               *tls.Config
	logger            *slog.Logger
	queuePrefix       string
	enqueueMiddleware []EnqueueMiddleware

	concurrency      int
	grace, timeLimit time.Duration
	deployWindow     time.Duration
	// longJob is no option. Tests of the order raise it.
	longJob time.Duration
	// shortageLimit is no option either. A test of successors lowers it.
	shortageLimit time.Duration

	maxAttempts           *int
	lease, ttl, keep      *time.Duration
	backoff               *[2]time.Duration
	enqueueTimeout, delay time.Duration
	window, maxWait       time.Duration
	at                    time.Time
	key, group            string
	priority, replicas    int
	partition             string
	replaces, isSynced    bool
	isPartitioned         bool
	runsAfterFailures     bool
	members               []memberRef
	// keys has a key for each job of a batch.
	keys []string
	cost *int
	// costFunc is a func(Data) int. Its results become cost, or for a batch, costs.
	costFunc any
	costs    []int
	// attributes has names and values in turn.
	attributes []string

	poll   time.Duration
	schema string

	timing *timing
}

// with returns a copy that has these options too.
func (s settings) with(place place, options []Option) (settings, error) {
	err := s.apply(place, options)
	return s, err
}

func (s *settings) apply(place place, options []Option) error {
	for _, option := range options {
		switch {
		case option.apply == nil:
			return errors.New("disque: an Option must come from one of this package's functions")
		case option.places&place == 0:
			return fmt.Errorf("disque: %s is no option of %s", option.name, placeNames[place])
		case option.err != nil:
			return fmt.Errorf("disque: %s: %w", option.name, option.err)
		}
		option.apply(s)
	}
	return nil
}

func checkDuration(duration time.Duration) error {
	if duration < 0 {
		return fmt.Errorf("%v is negative", duration)
	}
	if duration > 0 && duration < time.Millisecond {
		return fmt.Errorf("%v is below a millisecond; give a unit, as in %d * time.Second", duration, duration)
	}
	return nil
}

func require(isMet bool, format string, values ...any) error {
	if isMet {
		return nil
	}
	return fmt.Errorf(format, values...)
}

// TLS makes a client encrypt its connections, with your certificate authorities or your client certificate.
func TLS(config *tls.Config) Option {
	return Option{"TLS", forClient, require(config != nil, "the config is nil"), func(s *settings) { s.tls = config }}
}

// QueuePrefix makes a client put a text such as "shop:" before the queues of tasks, but not before plain queues.
func QueuePrefix(prefix string) Option {
	return Option{"QueuePrefix", forClient, nil, func(s *settings) { s.queuePrefix = prefix }}
}

// Logger replaces [slog.Default] for a client and its workers, or for one worker.
func Logger(logger *slog.Logger) Option {
	err := require(logger != nil, "the logger is nil")
	return Option{"Logger", forClient | forWorker, err, func(s *settings) { s.logger = logger }}
}

// Concurrency is the number of jobs that a worker runs at once, 10 by default.
// On a task or a plain queue, it limits how many of those may be its jobs.
func Concurrency(jobs int) Option {
	err := require(jobs >= 1, "%d is below 1", jobs)
	return Option{"Concurrency", forWorker | forTask | forRaw, err, func(s *settings) { s.concurrency = jobs }}
}

// Grace is the time that a worker's running jobs get once the context of [Worker.Run] has ended, 30 seconds by default.
func Grace(period time.Duration) Option {
	return Option{"Grace", forWorker, checkDuration(period), func(s *settings) { s.grace = period }}
}

// DeployWindow is how long a job whose data this worker does not understand waits for a newer worker, one hour by
// default. It is then dead-lettered.
func DeployWindow(window time.Duration) Option {
	return Option{"DeployWindow", forWorker, checkDuration(window), func(s *settings) { s.deployWindow = window }}
}

// TimeLimit ends the context of each attempt after this time. That of a task or a plain queue wins over the worker's.
// There is none by default, or with 0.
func TimeLimit(limit time.Duration) Option {
	return Option{"TimeLimit", forWorker | forTask | forRaw, checkDuration(limit), func(s *settings) { s.timeLimit = limit }}
}

// MaxAttempts is the number of attempts before a job is dead-lettered, 14 by default. 0 is unlimited.
func MaxAttempts(attempts int) Option {
	err := require(attempts >= 0, "%d is negative", attempts)
	return Option{"MaxAttempts", forJobs, err, func(s *settings) { s.maxAttempts = &attempts }}
}

// Backoff sets the first and the longest delay between the attempts of a job. The delay doubles with each failure.
// The default is from a second to an hour.
func Backoff(first, longest time.Duration) Option {
	err := errors.Join(checkDuration(first), checkDuration(longest), require(first <= longest, "%v exceeds %v", first, longest))
	return Option{"Backoff", forJobs, err, func(s *settings) { s.backoff = &[2]time.Duration{first, longest} }}
}

// Lease is how long the job of a dead worker waits for another, one minute by default. A live worker renews the lease,
// so it does not limit the run time. With 0, the job runs at most once.
func Lease(lease time.Duration) Option {
	return Option{"Lease", forJobs, checkDuration(lease), func(s *settings) { s.lease = &lease }}
}

// TTL is how long after it is due an unfinished job is deleted. There is none by default.
func TTL(ttl time.Duration) Option {
	err := errors.Join(checkDuration(ttl), require(ttl != 0, "it must be above 0"))
	return Option{"TTL", forJobs, err, func(s *settings) { s.ttl = &ttl }}
}

// Keep is how long the status and the result of a finished job are stored, one hour by default.
func Keep(keep time.Duration) Option {
	return Option{"Keep", forJobs, checkDuration(keep), func(s *settings) { s.keep = &keep }}
}

// EnqueueTimeout is how long [Task.Enqueue], [Handle.Status] and [Handle.Cancel] may take, five seconds by default.
// With 0, only their context ends them.
func EnqueueTimeout(timeout time.Duration) Option {
	return Option{"EnqueueTimeout", forJobs, checkDuration(timeout), func(s *settings) { s.enqueueTimeout = timeout }}
}

// Delay makes a job due after this time, or at once if that is below a millisecond or negative.
// It replaces an earlier [At].
func Delay(delay time.Duration) Option {
	delay = max(0, delay.Truncate(time.Millisecond))
	return Option{"Delay", forJobs, nil, func(s *settings) { s.delay, s.at = delay, time.Time{} }}
}

// At makes a job due at this time. It replaces an earlier [Delay].
func At(due time.Time) Option {
	return Option{"At", forJobs, require(!due.IsZero(), "the time is not set"), func(s *settings) { s.delay, s.at = 0, due }}
}

// Priority lets a job overtake those of its queue that have a lower one. The default is 0.
func Priority(priority int) Option {
	err := require(priority >= math.MinInt16 && priority <= math.MaxInt16, "%d is not between -32768 and 32767", priority)
	return Option{"Priority", forJobs, err, func(s *settings) { s.priority = priority }}
}

// Key makes a job unique: while an unfinished job of the task has this key, an enqueue returns that job.
func Key(key string) Option {
	return Option{"Key", forJobs, require(key != "", "it is empty"), func(s *settings) { s.key = key }}
}

// Keys gives each job of [Task.EnqueueMany] a [Key]. The call then adds only the jobs that are missing, so it is safe
// to repeat within the [Window], which is three hours by default.
func Keys(keys ...string) Option {
	err := require(!slices.Contains(keys, ""), "one is empty")
	return Option{"Keys", forJob, err, func(s *settings) { s.keys = append([]string{}, keys...) }}
}

// Window reserves a job's [Key] for this time, even if the job ends earlier.
func Window(window time.Duration) Option {
	return Option{"Window", forJobs, checkDuration(window), func(s *settings) { s.window = window }}
}

// Replace makes a job take the place of the one that has its [Key], or run after it if that is running. Where neither
// is possible, the enqueue fails with a [*ServerError].
func Replace() Option {
	return Option{"Replace", forJobs, nil, func(s *settings) { s.replaces = true }}
}

// MaxWait limits the debouncing of [Replace] and [Delay]: the job is due no later than this time after the first job of
// an unbroken series of replacements was added.
func MaxWait(limit time.Duration) Option {
	err := errors.Join(checkDuration(limit), require(limit != 0, "it must be above 0"))
	return Option{"MaxWait", forJobs, err, func(s *settings) { s.maxWait = limit }}
}

// Group makes the jobs with this name run one at a time, in order.
func Group(name string) Option {
	return Option{"Group", forJobs, require(name != "", "it is empty"), func(s *settings) { s.group = name }}
}

// Replicate is the number of nodes that store a job: by default 3, or fewer in a smaller cluster.
func Replicate(replicas int) Option {
	err := require(replicas >= 1, "%d is below 1", replicas)
	return Option{"Replicate", forJobs, err, func(s *settings) { s.replicas = replicas }}
}

// Sync makes an enqueue wait until every replica of the job is on disk.
func Sync() Option {
	return Option{"Sync", forJobs, nil, func(s *settings) { s.isSynced = true }}
}

// Attribute gives a job a name and a value, which filters can match and [Job] has.
func Attribute(name, value string) Option {
	return Option{"Attribute", forJobs, require(name != "", "the name is empty"), func(s *settings) {
		s.attributes = slices.Concat(s.attributes, []string{name, value})
	}}
}
