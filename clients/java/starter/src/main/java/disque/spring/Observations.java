package disque.spring;

import disque.EnqueueHook;
import disque.JobContext;
import disque.JobHook;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationRegistry;
import io.micrometer.observation.transport.Kind;
import io.micrometer.observation.transport.ReceiverContext;
import io.micrometer.observation.transport.SenderContext;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.function.Supplier;

/** Observes each enqueue and each attempt with Micrometer, which makes timers and spans of them. */
record Observations(Supplier<ObservationRegistry> registry) implements EnqueueHook, JobHook {
    @Override
    public void around(String task, Map<String, String> attributes, Runnable enqueue) {
        var context = new SenderContext<Map<String, String>>(Map::put, Kind.PRODUCER);
        context.setCarrier(attributes);
        observation("send", task, context).observe(enqueue);
    }

    @Override
    public Object around(JobContext job, Callable<Object> attempt) throws Exception {
        var context = new ReceiverContext<Map<String, String>>(Map::get, Kind.CONSUMER);
        context.setCarrier(job.attributes());
        Observation observation =
                observation("process", job.task(), context).highCardinalityKeyValue("messaging.message.id", job.id());
        if (job.partition() != null) {
            observation.highCardinalityKeyValue("messaging.destination.partition.id", job.partition());
        }
        return observation.observeChecked(attempt::call);
    }

    private Observation observation(String operation, String task, Observation.Context context) {
        return Observation.createNotStarted("disque." + operation, () -> context, registry.get())
                .contextualName(operation + " " + task)
                .lowCardinalityKeyValue("messaging.system", "disque")
                .lowCardinalityKeyValue("messaging.operation.name", operation)
                .lowCardinalityKeyValue("messaging.destination.name", task);
    }
}
