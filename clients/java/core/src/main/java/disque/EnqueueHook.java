package disque;

import java.util.Map;

/** Wraps each call that enqueues, as for tracing. */
@FunctionalInterface
public interface EnqueueHook {
    /** Must run `enqueue` once. The jobs get the attributes that the hook has put into `attributes` by then. */
    void around(String task, Map<String, String> attributes, Runnable enqueue);
}
