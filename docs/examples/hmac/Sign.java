// Sends a signed GET request and prints the HTTP status.
// Usage: SECRET_KEY=... java Sign.java URL

import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.charset.StandardCharsets;
import java.time.OffsetDateTime;
import java.time.format.DateTimeFormatter;
import java.util.Base64;
import java.util.concurrent.ThreadLocalRandom;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

public class Sign {
    // OffsetDateTime.toString() won't do, because it omits the seconds when they are zero.
    static final DateTimeFormatter FORMAT = DateTimeFormatter.ofPattern("yyyy-MM-dd'T'HH:mm:ss.nnnnnnnnnXXX");

    static HttpRequest signed(String method, URI uri, String secretKey) throws Exception {
        String timestamp = OffsetDateTime.now().withNano(ThreadLocalRandom.current().nextInt(1_000_000_000)).format(FORMAT);
        String target = uri.getRawPath() + (uri.getRawQuery() == null ? "" : "?" + uri.getRawQuery());
        Mac mac = Mac.getInstance("HmacSHA1");
        mac.init(new SecretKeySpec(secretKey.getBytes(StandardCharsets.UTF_8), "HmacSHA1"));
        String text = method + "\n" + target + "\n" + timestamp;
        byte[] signature = mac.doFinal(text.getBytes(StandardCharsets.UTF_8));
        return HttpRequest.newBuilder(uri)
            .method(method, HttpRequest.BodyPublishers.noBody())
            .header("X-TC-Timestamp", timestamp)
            .header("Authorization", Base64.getEncoder().encodeToString(signature))
            .build();
    }

    public static void main(String[] args) throws Exception {
        HttpRequest request = signed("GET", URI.create(args[0]), System.getenv("SECRET_KEY"));
        System.out.println(HttpClient.newHttpClient().send(request, BodyHandlers.discarding()).statusCode());
    }
}
