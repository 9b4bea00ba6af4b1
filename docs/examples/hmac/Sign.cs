// Sends a signed GET request and prints the HTTP status.
// Usage: SECRET_KEY=... dotnet run URL

using System;
using System.Net.Http;
using System.Security.Cryptography;
using System.Text;

public static class Sign
{
    static readonly Random random = new Random();

    static string Fraction()
    {
        lock (random) { return random.Next(1000000000).ToString("D9"); }
    }

    static void AddSignature(HttpRequestMessage request, string secretKey)
    {
        string timestamp = DateTime.UtcNow.ToString("yyyy-MM-dd'T'HH:mm:ss'.'") + Fraction() + "Z";
        string text = request.Method + "\n" + request.RequestUri.PathAndQuery + "\n" + timestamp;
        using (var mac = new HMACSHA1(Encoding.UTF8.GetBytes(secretKey)))
        {
            string signature = Convert.ToBase64String(mac.ComputeHash(Encoding.UTF8.GetBytes(text)));
            request.Headers.Add("X-TC-Timestamp", timestamp);
            // Add would reject the signature, because it expects a scheme such as Bearer.
            request.Headers.TryAddWithoutValidation("Authorization", signature);
        }
    }

    public static void Main(string[] args)
    {
        var request = new HttpRequestMessage(HttpMethod.Get, args[0]);
        AddSignature(request, Environment.GetEnvironmentVariable("SECRET_KEY"));
        using (var client = new HttpClient())
        {
            var response = client.SendAsync(request).GetAwaiter().GetResult();
            Console.WriteLine((int)response.StatusCode);
        }
    }
}
