package prices;

import java.util.concurrent.CompletionException;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import quorate.Client;
import quorate.Quorate;

/** Publishes prices as the active writer, or waits as the standby. */
@SpringBootApplication
public class Application {
    public static void main(String[] arguments) {
        var context = SpringApplication.run(Application.class, arguments);
        try {
            context.getBean(PriceWriter.class).run();
        } catch (CompletionException | InterruptedException error) {
            // An instance that cannot write must exit, so that its supervisor notices.
            if (!context.isClosed()) {
                context.close();
                throw new IllegalStateException("cannot publish prices", error);
            }
        }
    }

    /** Spring closes the client at shutdown, which passes the branch to the standby at once. */
    @Bean
    Client quorate(
            @Value("${quorate.urls}") String urls,
            @Value("${quorate.principal}") String principal,
            @Value("${quorate.password}") String password) {
        return Quorate.builder().addresses(urls).password(principal, password).connect();
    }
}
