package disque.spring;

import java.time.LocalDateTime;
import java.util.ArrayList;
import java.util.Locale;
import java.util.Map;
import org.springframework.scheduling.support.CronExpression;

/** Translates a cron expression of Spring into the server's five fields, and refuses what those cannot express. */
final class SpringCron {
    private static final Map<String, String> ABBREVIATIONS = Map.of("@midnight", "@daily", "@annually", "@yearly");
    private static final LocalDateTime A_MONDAY = LocalDateTime.of(2024, 1, 1, 0, 0);

    private SpringCron() {}

    static String translate(String expression) {
        String[] fields =
                expression.strip().toLowerCase(Locale.ROOT).replace('?', '*').split("\\s+");
        if (fields.length != 6) {
            return ABBREVIATIONS.getOrDefault(fields[0], expression);
        }
        CronExpression.parse(expression);
        if (!fields[0].matches("0+")) {
            throw refusal(expression, "its seconds must be 0. For a shorter period, use every = \"30s\"");
        }
        if (fields[3].contains("w") || fields[3].contains("l-") || fields[5].contains("#")) {
            throw refusal(expression, "the server lacks W, L-n and #. For the first Monday, write \"0 0 9 1-7 * MON\"");
        }
        String weekdays = fields[5].equals("*") ? "*" : weekdays(fields[5]);
        // In Spring a day must match both fields. In the server, either suffices unless the plus says otherwise.
        String both = weekdays.equals("*") || fields[3].equals("*") ? "" : "+";
        return String.join(" ", fields[1], fields[2], fields[3], fields[4], both + weekdays);
    }

    /** Lists the days, because Spring's steps and ranges begin on Monday, and the server's on Sunday. */
    private static String weekdays(String field) {
        var days = new ArrayList<String>();
        for (String part : field.split(",")) {
            String suffix = part.endsWith("l") ? "#L" : "";
            CronExpression daily = CronExpression.parse("0 0 0 * * " + part.replaceAll("l$", ""));
            for (int day = 1; day <= 7; day++) {
                LocalDateTime midnight = A_MONDAY.plusDays(day - 1);
                if (midnight.equals(daily.next(midnight.minusSeconds(1)))) {
                    days.add(day + suffix);
                }
            }
        }
        return String.join(",", days);
    }

    private static IllegalArgumentException refusal(String expression, String remedy) {
        return new IllegalArgumentException("disque cannot run the schedule \"" + expression + "\": " + remedy);
    }
}
