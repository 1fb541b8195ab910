package disque.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import disque.Jobs;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class SpringCronTest {
    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            0 0 9 * * MON-FRI  | 0 9 * * 1,2,3,4,5
            0 */5 * ? * *      | */5 * * * *
            0 0 9 1-7 * MON    | 0 9 1-7 * +1
            0 0 0 * * */2      | 0 0 * * 1,3,5,7
            0 0 0 * JUL FRIL   | 0 0 * jul 5#L
            0 0 0 L * *        | 0 0 l * *
            @midnight          | @daily
            0 9 * * mon        | 0 9 * * mon
            """)
    void anExpressionKeepsItsMeaning(String spring, String server) {
        assertThat(SpringCron.translate(spring)).isEqualTo(server);
        if (System.getenv("DISQUE_TEST_URL") instanceof String url) {
            try (Jobs jobs = Jobs.connect(url)) {
                assertThat(jobs.command("CRON", "SET", "translated", server, "QUEUE", "translated", "BODY", ""))
                        .isEqualTo("OK");
            }
        }
    }

    @ParameterizedTest
    @CsvSource({"*/10 * * * * *, every", "0 0 9 15W * *, lacks W", "0 0 9 * * MON#1, 1-7", "0 0 25 * * *, 25"})
    void whatTheServerCannotExpressIsRefused(String spring, String remedy) {
        assertThatThrownBy(() -> SpringCron.translate(spring)).hasMessageContaining(remedy);
    }
}
