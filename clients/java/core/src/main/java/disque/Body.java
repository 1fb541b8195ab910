package disque;

import java.util.List;
import tools.jackson.databind.JsonNode;

/**
 * The parts of a job's body. This is the one place that reads the signs of earlier releases in it.
 *
 * @param data the JSON of the task's data
 * @param members the members, if the job is a callback
 * @param hasOldMarker whether two spaces follow the data, which means the same as the marker
 * @param checksMembers whether the body asks the worker to check that the members have succeeded
 * @param isBarrier whether the job only ends a group, and runs no function
 */
record Body(String data, List<Member> members, boolean hasOldMarker, boolean checksMembers, boolean isBarrier) {
    private static final String ONLY_IF_SUCCEEDED = " only-if-succeeded";
    private static final String AFTER = "$after";
    private static final String DATA = "$body";
    private static final String BARRIER = "$barrier";

    record Member(String queue, String id) {}

    static Body parse(String text) {
        String json = text.stripTrailing();
        boolean checksMembers = json.endsWith(ONLY_IF_SUCCEEDED);
        json = checksMembers ? json.substring(0, json.length() - ONLY_IF_SUCCEEDED.length()) : json;
        boolean hasOldMarker = text.endsWith("  ") || checksMembers && json.endsWith("  ");
        JsonNode tree = reserved(json);
        if (tree == null || !tree.has(AFTER)) {
            return new Body(json, List.of(), hasOldMarker, false, tree != null);
        }
        List<Member> members = tree.get(AFTER)
                .valueStream()
                .map(each -> new Member(each.path(0).stringValue(), each.path(1).stringValue()))
                .toList();
        return new Body(Json.MAPPER.writeValueAsString(tree.get(DATA)), members, hasOldMarker, checksMembers, false);
    }

    static String write(String data, List<Member> members) {
        if (members.isEmpty() && reserved(data) == null) {
            return data;
        }
        var pairs = members.stream().map(each -> List.of(each.queue, each.id)).toList();
        return "{\"%s\":%s,\"%s\":%s}".formatted(AFTER, Json.MAPPER.writeValueAsString(pairs), DATA, data);
    }

    /** Returns the tree of a callback's or a barrier's body, and null for any other. */
    private static JsonNode reserved(String json) {
        if (!Json.mayHaveReservedNames(json)) {
            return null;
        }
        JsonNode tree = Json.MAPPER.readTree(json);
        boolean isCallback = tree.size() == 2 && tree.path(AFTER).isArray() && tree.has(DATA);
        return isCallback || tree.size() == 1 && tree.path(BARRIER).booleanValue(false) ? tree : null;
    }
}
