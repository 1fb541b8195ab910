package disque;

import java.util.List;
import java.util.Map;

/**
 * A job that is about to be added.
 *
 * @param task the name of its task
 * @param queue its queue, with the client's prefix and its partition
 * @param body the text of its body
 * @param options those of the task and of the call
 */
public record NewJob(String task, String queue, String body, JobOptions options) {
    /** Returns the job's data, as a worker would get it. */
    public <T> T data(Class<T> type) {
        return Json.read(Body.parse(body).data(), type, true);
    }

    /** Returns the job's key, or null. */
    public String key() {
        return options.text("key");
    }

    /** Returns the IDs of the jobs that this one waits for. */
    public List<String> members() {
        return options.list("after");
    }

    /** Returns whether the job is a callback that fails unless all its members have succeeded. */
    public boolean needsSuccess() {
        return Boolean.TRUE.equals(options.values().get("if_succeeded"));
    }

    public Map<String, String> attributes() {
        return options.attributes();
    }
}
