package disque;

import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Objects;
import java.util.function.Consumer;
import java.util.function.Function;
import javax.net.ssl.SSLContext;
import tools.jackson.core.JacksonException;

/** The client, which enqueues tasks and finds their jobs. It connects when it is first used, and is thread-safe. */
public final class Jobs implements AutoCloseable {
    static final Duration DEFAULT_TIMEOUT = Duration.ofSeconds(5);
    private static final int MOST_JOBS = 10_000;
    private static final Duration WINDOW_OF_KEYS = Duration.ofHours(3);

    /** Is null if the jobs go to another store. */
    private final Cluster cluster;

    private final JobStore store;
    private final Duration timeout;
    private final String queuePrefix;
    private final List<EnqueueHook> hooks;
    private final Transactions transactions;

    private Jobs(
            Cluster cluster,
            JobStore store,
            Duration timeout,
            String queuePrefix,
            List<EnqueueHook> hooks,
            Transactions transactions) {
        this.cluster = cluster;
        this.store = store;
        this.timeout = timeout;
        this.queuePrefix = queuePrefix;
        this.hooks = hooks;
        this.transactions = transactions;
    }

    /** Returns a client for a URL such as {@code disque://user:password@queue-1:7711,queue-2:7711}. */
    public static Jobs connect(String url) {
        return builder().connect(url);
    }

    public static Builder builder() {
        return new Builder();
    }

    /** Enqueues a record that has the annotation {@link Task}, and returns when the job is stored. */
    public JobHandle<Object> enqueue(Object task) {
        return enqueue(task, new JobOptions());
    }

    public JobHandle<Object> enqueue(Object task, JobOptions options) {
        return enqueue(typeOf(task), task, options);
    }

    public <R> JobHandle<R> enqueue(Returns<R> task) {
        return enqueue(task, new JobOptions());
    }

    public <R> JobHandle<R> enqueue(Returns<R> task, JobOptions options) {
        return enqueue(Jobs.<R>typeOf(task), task, options);
    }

    public <T, R> JobHandle<R> enqueue(TaskType<T, R> type, T data, JobOptions options) {
        return add(type, options, all -> List.of(prepare(type, data, all)), jobs -> List.of(store.add(jobs.getFirst())))
                .getFirst();
    }

    /** Enqueues up to 10,000 records of one task: all of them, or none. */
    public <T> List<JobHandle<Object>> enqueueMany(List<T> tasks, JobOptions options) {
        return enqueueMany(tasks, options, null);
    }

    /** Gives each record a key, so that the call is safe to repeat. Their window is three hours by default. */
    public <T> List<JobHandle<Object>> enqueueMany(List<T> tasks, JobOptions options, Function<? super T, String> key) {
        if (tasks.isEmpty()) {
            return List.of();
        }
        return enqueueMany(Jobs.<Object>typeOf(tasks.getFirst()), tasks, options, key);
    }

    /** Does the same for a task without an annotation. `key` may be null. */
    public <T, R> List<JobHandle<R>> enqueueMany(
            TaskType<? super T, R> type, List<T> data, JobOptions options, Function<? super T, String> key) {
        if (data.size() > MOST_JOBS) {
            throw new IllegalArgumentException("enqueueMany takes up to 10,000 jobs. Split the list");
        }
        if (options.has("key") || options.has("replace") || options.has("rerun")) {
            throw new IllegalArgumentException(
                    "enqueueMany takes a function for its keys, and neither replace nor rerun");
        }
        JobOptions shared = key == null || options.has("window") ? options : options.window(WINDOW_OF_KEYS);
        Function<JobOptions, List<NewJob>> jobs = all -> data.stream()
                .map(each -> prepare(type, each, key == null ? all : all.key(key.apply(each))))
                .toList();
        return data.isEmpty() ? List.of() : add(type, shared, jobs, store::addAll);
    }

    /** Returns the handle of a job of this task. */
    public <R> JobHandle<R> find(TaskType<?, R> type, String id) {
        return new JobHandle<>(store, queueOf(type), Objects.requireNonNull(id, "id"), type.resultType());
    }

    public <R> JobHandle<R> find(Class<? extends Returns<R>> task, String id) {
        TaskType<?, ?> type = TaskType.of(task);
        return new JobHandle<>(store, queueOf(type), Objects.requireNonNull(id, "id"), type.resultType());
    }

    /** Returns a view of this client whose jobs are added at once, even within a transaction. */
    public Jobs immediately() {
        return with(_ -> false);
    }

    Jobs with(Transactions those) {
        return new Jobs(cluster, store, timeout, queuePrefix, hooks, those);
    }

    /** Sends any command once, such as {@code QCONF SET}. Its reply is null, a String, a Long or a List of these. */
    public Object command(Object... words) {
        if (words.length == 0) {
            throw new IllegalArgumentException("a command needs a name");
        }
        List<Object> command = List.of(words);
        return decode(cluster().call(new Call(Deadline.after(timeout), _ -> command)));
    }

    /** How many nodes the cluster has, and how many of them the client's node reaches. */
    public record Members(int known, int reachable) {}

    /** Asks a node for the cluster's members, and throws a {@link DisqueException} if none answers. */
    public Members members() {
        Nodes.View view = Nodes.View.of(cluster().call(Call.of(Deadline.after(timeout), "HELLO")));
        return new Members(view.members().size(), (int) view.reachable());
    }

    /** Returns whether the jobs go to a cluster, and not to the store of a test. */
    public boolean hasCluster() {
        return cluster != null;
    }

    @Override
    public void close() {
        if (cluster != null) {
            cluster.close();
        }
    }

    private <R> List<JobHandle<R>> add(
            TaskType<?, R> type,
            JobOptions options,
            Function<JobOptions, List<NewJob>> prepare,
            Function<List<NewJob>, List<String>> send) {
        var handles = new ArrayList<JobHandle<R>>();
        withHooks(type, options, all -> {
            List<NewJob> jobs = prepare.apply(all);
            List<String> ids = transactions.enlist(jobs) ? Collections.nCopies(jobs.size(), null) : send.apply(jobs);
            ids.forEach(id -> handles.add(new JobHandle<>(store, jobs.getFirst().queue(), id, type.resultType())));
        });
        return Collections.unmodifiableList(handles);
    }

    /** Runs code within the hooks. It gets the options with their attributes, unless the caller has set those. */
    void withHooks(TaskType<?, ?> type, JobOptions options, Consumer<JobOptions> code) {
        var attributes = new LinkedHashMap<String, String>();
        Runnable chain = () -> {
            var added = new JobOptions();
            for (var attribute : attributes.entrySet()) {
                added = added.attribute(attribute.getKey(), attribute.getValue());
            }
            code.accept(added.and(options));
        };
        for (EnqueueHook hook : hooks.reversed()) {
            Runnable inner = chain;
            chain = () -> hook.around(type.name(), attributes, inner);
        }
        chain.run();
    }

    /** Checks the data and the options of a job, and encodes them. */
    NewJob prepare(TaskType<?, ?> type, Object data, JobOptions given) {
        JobOptions options = type.options().and(given);
        options.check();
        if (options.has("partition") && !type.isPartitioned()) {
            throw new IllegalArgumentException(
                    "the task " + type.name() + " needs partitioned = true to take a partition");
        }
        String queue = queueOf(type) + (options.has("partition") ? "/" + options.text("partition") : "");
        List<Body.Member> members = options.list("members");
        boolean needsSuccess = !options.has("if_succeeded");
        options = options.without("partition", "members", "if_succeeded");
        if (!members.isEmpty()) {
            options = options.with(
                            "after", members.stream().map(Body.Member::id).toList())
                    .with("if_succeeded", needsSuccess);
        }
        return new NewJob(type.name(), queue, Body.write(encode(type, data), members), options);
    }

    /** Also reads the data back, so that a type that no worker could build fails here. */
    private static String encode(TaskType<?, ?> type, Object data) {
        if (!type.dataType().isInstance(data)) {
            throw new IllegalArgumentException("the task " + type.name() + " takes a "
                    + type.dataType().getName() + ", and not " + (data == null ? null : data.getClass()));
        }
        try {
            String json = Json.write(data, Json.Use.BODY);
            Json.read(json, type.dataType(), true);
            return json;
        } catch (JacksonException unfit) {
            throw new IllegalArgumentException(
                    "the data of the task " + type.name() + " does not survive JSON. Give it plain values, such as an"
                            + " entity's ID, or add Jackson's annotations: " + unfit.getMessage(),
                    unfit);
        }
    }

    @SuppressWarnings("unchecked") // The task has the class of the record, and its Returns states R.
    static <R> TaskType<Object, R> typeOf(Object task) {
        return (TaskType<Object, R>)
                TaskType.of(Objects.requireNonNull(task, "task").getClass());
    }

    String queueOf(TaskType<?, ?> type) {
        return queuePrefix + type.name();
    }

    JobStore store() {
        return store;
    }

    Cluster cluster() {
        if (cluster == null) {
            throw new IllegalStateException(
                    "this client captures its jobs, and has no server. Use CapturedJobs.runAll");
        }
        return cluster;
    }

    private static Object decode(Object reply) {
        return switch (reply) {
            case List<?> list -> list.stream().map(Jobs::decode).toList();
            case byte[] bytes -> Fields.decode(bytes);
            case null, default -> reply;
        };
    }

    /** The settings of a client. */
    public static final class Builder {
        private final List<EnqueueHook> hooks = new ArrayList<>();
        private Duration timeout = DEFAULT_TIMEOUT;
        private String queuePrefix = "";
        private SSLContext tls;
        private Transactions transactions = _ -> false;

        private Builder() {}

        /** Sets how long a call may take, including a failover; five seconds by default. */
        public Builder timeout(Duration time) {
            timeout = Durations.positive("the timeout", time);
            return this;
        }

        /** Puts a prefix such as {@code shop:} before the queue of each task, to keep applications apart. */
        public Builder queuePrefix(String prefix) {
            queuePrefix = Objects.requireNonNull(prefix, "prefix");
            return this;
        }

        /** Turns TLS on, with these certificates. {@code disques://} alone uses those of the JVM. */
        public Builder tls(SSLContext context) {
            tls = Objects.requireNonNull(context, "context");
            return this;
        }

        /** Adds a hook. The first one is the outermost. */
        public Builder around(EnqueueHook hook) {
            hooks.add(hook);
            return this;
        }

        public Builder transactions(Transactions those) {
            transactions = Objects.requireNonNull(those, "transactions");
            return this;
        }

        public Jobs connect(String url) {
            Url parsed = Url.parse(url);
            try {
                var cluster = new Cluster(parsed, tls == null && parsed.usesTls() ? SSLContext.getDefault() : tls);
                return new Jobs(
                        cluster,
                        new ServerStore(cluster, timeout),
                        timeout,
                        queuePrefix,
                        List.copyOf(hooks),
                        transactions);
            } catch (GeneralSecurityException failure) {
                throw new IllegalStateException(
                        "the JVM has no default for TLS. Give the client an SSLContext", failure);
            }
        }

        /** Returns a client whose jobs go to this store instead of a cluster. */
        public Jobs into(JobStore store) {
            return new Jobs(null, store, timeout, queuePrefix, List.copyOf(hooks), transactions);
        }
    }
}
