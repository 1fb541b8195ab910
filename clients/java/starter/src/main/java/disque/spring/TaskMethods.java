package disque.spring;

import disque.Durations;
import disque.Handler;
import disque.JobContext;
import disque.JobOptions;
import disque.Schedule;
import disque.Successor;
import disque.Task;
import disque.TaskType;
import disque.Worker;
import java.lang.annotation.Annotation;
import java.lang.invoke.MethodType;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.time.DateTimeException;
import java.time.ZoneId;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Future;
import java.util.function.BiConsumer;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/** Finds the annotated methods of all beans, checks them, and gives them to the worker. */
final class TaskMethods implements SmartInitializingSingleton {
    private final ConfigurableListableBeanFactory beans;
    private final Worker worker;
    private final Map<Class<?>, Handler<?>> handlers = new HashMap<>();

    /** The data of a periodic task. */
    record Tick() {}

    private record BeanMethod(String bean, Method method) {}

    TaskMethods(ConfigurableListableBeanFactory beans, Worker worker) {
        this.beans = beans;
        this.worker = worker;
    }

    @Override
    public void afterSingletonsInstantiated() {
        forEach(TaskHandler.class, this::addHandler);
        forEach(Recurring.class, this::addRecurring);
        forEach(OnFinalFailure.class, (found, _) -> addFailureHook(found));
    }

    private <A extends Annotation> void forEach(Class<A> annotation, BiConsumer<BeanMethod, A> action) {
        for (String name : beans.getBeanNamesForType(Object.class)) {
            Class<?> type =
                    ScopedProxyUtils.isScopedTarget(name) ? null : AutoProxyUtils.determineTargetClass(beans, name);
            if (type == null
                    || type.getName().startsWith("org.springframework.")
                    || !AnnotationUtils.isCandidateClass(type, annotation)) {
                continue;
            }
            MethodIntrospector.MetadataLookup<A> lookup =
                    method -> AnnotatedElementUtils.findMergedAnnotation(method, annotation);
            MethodIntrospector.selectMethods(type, lookup).forEach((method, found) -> {
                try {
                    // This refuses a private method of a proxy, whose fields and transactions would be missing.
                    AopUtils.selectInvocableMethod(method, beans.getBean(name).getClass());
                    action.accept(new BeanMethod(name, method), found);
                } catch (IllegalArgumentException | IllegalStateException | DateTimeException invalid) {
                    throw new IllegalStateException(
                            "@%s %s: %s"
                                    .formatted(
                                            annotation.getSimpleName(),
                                            ClassUtils.getQualifiedMethodName(method),
                                            invalid.getMessage()),
                            invalid);
                }
            });
        }
    }

    private void addHandler(BeanMethod found, TaskHandler annotation) {
        List<Class<?>> data = dataParameters(found.method);
        require(data.size() == 1, "it must take one record with @Task, and may take a JobContext");
        TaskType<?, ?> type = TaskType.of(data.getFirst());
        Class<?> returned =
                MethodType.methodType(found.method.getReturnType()).wrap().returnType();
        require(
                type.isResult(returned) || returned == Successor.class || returned == Object.class,
                "it must return what the task's Returns states, or a Successor");
        Handler<?> handler = register(type, found, annotation.timeLimit());
        if (annotation.concurrency() != 0) {
            handler.concurrency(annotation.concurrency());
        }
        handlers.put(type.dataType(), handler);
    }

    private void addRecurring(BeanMethod found, Recurring annotation) {
        require(dataParameters(found.method).isEmpty(), "it may take only a JobContext");
        var type = TaskType.named(resolve(annotation.name()), Tick.class, Object.class);
        if (annotation.maxAttempts() != Task.UNSET) {
            type = type.with(new JobOptions().maxAttempts(annotation.maxAttempts()));
        }
        Handler<Tick> handler = register(type, found, annotation.timeLimit());
        String cron = resolve(annotation.cron());
        String every = resolve(annotation.every());
        String zone = resolve(annotation.zone());
        require(cron.isEmpty() != every.isEmpty(), "give it either cron or every");
        if (!cron.equals("-") && !every.equals("-")) {
            Schedule schedule =
                    cron.isEmpty() ? Schedule.every(Durations.parse(every)) : Schedule.cron(SpringCron.translate(cron));
            schedule = zone.isEmpty() ? schedule : schedule.zone(ZoneId.of(zone));
            schedule = annotation.overlap() ? schedule.overlapping() : schedule;
            handler.schedule(schedule.missed(annotation.missed()), new Tick());
        }
    }

    private void addFailureHook(BeanMethod found) {
        Class<?>[] parameters = found.method.getParameterTypes();
        require(
                parameters.length == 2 && parameters[1] == Throwable.class,
                "it must take a task's record and a Throwable");
        require(handlers.containsKey(parameters[0]), parameters[0].getName() + " needs a @TaskHandler");
        handlers.get(parameters[0]).onFinalFailure((task, error) -> invoke(found, task, error));
    }

    private <T> Handler<T> register(TaskType<T, ?> type, BeanMethod found, String timeLimit) {
        Class<?> returned = found.method.getReturnType();
        require(
                !Future.class.isAssignableFrom(returned)
                        && !returned.getName().matches(".*\\.(CompletionStage|Mono|Flux)"),
                "the job ends when the method returns, so it must wait for its work instead of returning a future");
        Class<?>[] parameters = found.method.getParameterTypes();
        Handler<T> handler = worker.handle(
                type,
                (task, job) -> invoke(
                        found,
                        Arrays.stream(parameters)
                                .map(each -> each == JobContext.class ? job : task)
                                .toArray()));
        String limit = resolve(timeLimit);
        return limit.isEmpty() ? handler : handler.timeLimit(Durations.parse(limit));
    }

    private Object invoke(BeanMethod found, Object... arguments) throws Exception {
        Object bean = beans.getBean(found.bean);
        Method method = AopUtils.selectInvocableMethod(found.method, bean.getClass());
        ReflectionUtils.makeAccessible(method);
        try {
            return method.invoke(bean, arguments);
        } catch (InvocationTargetException wrapper) {
            ReflectionUtils.rethrowException(wrapper.getCause());
            throw wrapper;
        }
    }

    private static List<Class<?>> dataParameters(Method method) {
        return Arrays.stream(method.getParameterTypes())
                .filter(each -> each != JobContext.class)
                .toList();
    }

    private String resolve(String text) {
        return Objects.requireNonNull(beans.resolveEmbeddedValue(text)).strip();
    }

    private static void require(boolean condition, String remedy) {
        if (!condition) {
            throw new IllegalArgumentException(remedy);
        }
    }
}
