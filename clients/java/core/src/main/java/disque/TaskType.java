package disque;

import java.lang.reflect.Type;

/**
 * A task's name, types and options. {@link Task} declares one, and {@link #named} makes one at run time.
 *
 * @param <T> the type of its data
 * @param <R> the type of its result
 */
public record TaskType<T, R>(
        String name, Class<T> dataType, Type resultType, JobOptions options, boolean isPartitioned) {
    private static final ClassValue<TaskType<?, ?>> DECLARED = new ClassValue<>() {
        @Override
        protected TaskType<?, ?> computeValue(Class<?> type) {
            return read(type);
        }
    };

    /** Checks the name and the options. */
    public TaskType {
        if (name.isBlank() || name.contains("*") || name.endsWith(".dead") || name.endsWith(".check")) {
            throw new IllegalArgumentException(
                    "a task's name must not be empty, contain * or end with .dead or .check, and is \"" + name + "\"");
        }
        options.requireOnly("a task", "max_deliveries backoff retry ttl keep priority cost replicate sync attributes");
    }

    /** Returns a task that no annotation declares, such as one whose name is configured. */
    public static <T, R> TaskType<T, R> named(String name, Class<T> dataType, Class<R> resultType) {
        return new TaskType<>(name, dataType, resultType, new JobOptions(), false);
    }

    /** Returns the task that a class declares with {@link Task}. */
    @SuppressWarnings("unchecked") // DECLARED maps each class to a task of that class.
    public static <T> TaskType<T, Object> of(Class<T> type) {
        return (TaskType<T, Object>) DECLARED.get(type);
    }

    /** Returns this task with further options for all its jobs. */
    public TaskType<T, R> with(JobOptions more) {
        return new TaskType<>(name, dataType, resultType, options.and(more), isPartitioned);
    }

    public TaskType<T, R> partitioned() {
        return new TaskType<>(name, dataType, resultType, options, true);
    }

    /** Returns whether a value of this class is of the type of the task's results. */
    public boolean isResult(Class<?> type) {
        return Json.MAPPER.constructType(resultType).isTypeOrSuperTypeOf(type);
    }

    private static <T> TaskType<T, ?> read(Class<T> type) {
        Task task = type.getAnnotation(Task.class);
        if (task == null) {
            throw new IllegalArgumentException(type.getName() + " is no task. Annotate it with @Task(name = \"…\")");
        }
        try {
            return new TaskType<>(task.name(), type, resultOf(type), optionsOf(task), task.partitioned());
        } catch (IllegalArgumentException invalid) {
            throw new IllegalArgumentException("@Task of " + type.getName() + ": " + invalid.getMessage(), invalid);
        }
    }

    private static Type resultOf(Class<?> type) {
        var parameters = Json.MAPPER.constructType(type).findTypeParameters(Returns.class);
        return parameters.length == 0 ? Object.class : parameters[0];
    }

    private static JobOptions optionsOf(Task task) {
        var options = new JobOptions();
        options = task.maxAttempts() == Task.UNSET ? options : options.maxAttempts(task.maxAttempts());
        options = task.priority() == Task.UNSET ? options : options.priority(task.priority());
        options = task.cost() == Task.UNSET ? options : options.cost(task.cost());
        options = task.lease().isEmpty() ? options : options.lease(Durations.parse(task.lease()));
        options = task.ttl().isEmpty() ? options : options.ttl(Durations.parse(task.ttl()));
        options = task.keep().isEmpty() ? options : options.keep(Durations.parse(task.keep()));
        if (task.backoff().isEmpty()) {
            return options;
        }
        String[] range = task.backoff().split("\\.\\.", 2);
        return options.backoff(Durations.parse(range[0]), Durations.parse(range[range.length - 1]));
    }
}
