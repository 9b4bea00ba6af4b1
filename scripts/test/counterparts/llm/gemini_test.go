package llm

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/genai"
)

func serveGemini(c *call) {
	var method string
	c.Model, method, _ = strings.Cut(c.r.PathValue("call"), ":")
	response := func(text, finish, usage string) string {
		return fmt.Sprintf(`{"candidates":[{"index":0,"content":{"role":"model","parts":[{"text":%s}]}%s}],"modelVersion":%q,
			"usageMetadata":{"promptTokenCount":%d,%s}}`, quote(text), finish, c.Model, c.input+c.cached, usage)
	}
	last := func(text string) string {
		return response(text, `,"finishReason":"STOP"`, fmt.Sprintf(
			`"cachedContentTokenCount":%d,"candidatesTokenCount":%d,"thoughtsTokenCount":%d,"totalTokenCount":%d`,
			c.cached, c.output, c.reasoning, c.input+c.cached+c.output+c.reasoning))
	}
	switch method + "?" + c.r.URL.RawQuery {
	case "countTokens?":
		reply[genai.CountTokensResponse](c, fmt.Sprintf(`{"totalTokens":%d}`, c.input))
	case "generateContent?":
		c.generateAll()
		reply[genai.GenerateContentResponse](c, last(answer))
	case "streamGenerateContent?alt=sse":
		if c.drop {
			c.send("", response("", "", `"totalTokenCount":0`))
		}
		if !c.generate(20, func(piece string) {
			emit[genai.GenerateContentResponse](c, "", response(piece, "", fmt.Sprintf(`"totalTokenCount":%d`, c.input+c.cached)))
		}) {
			c.send("", `{"error":{"code":503,"message":"Overloaded","status":"UNAVAILABLE"}}`)
			return
		}
		emit[genai.GenerateContentResponse](c, "", last(""))
	default:
		c.t.Errorf("the provider received %s", c.r.URL)
	}
}

func (u user) gemini(ctx context.Context) *genai.Models {
	client, err := genai.NewClient(ctx, &genai.ClientConfig{
		APIKey: u.key, Backend: genai.BackendGeminiAPI, HTTPOptions: genai.HTTPOptions{BaseURL: u.url},
	})
	if err != nil {
		panic(err) // the configuration is constant
	}
	return client.Models
}

func askGemini(ctx context.Context, u user, q question) error {
	response, err := u.gemini(ctx).GenerateContent(ctx, q.model, genai.Text(q.prompt), nil)
	if err == nil {
		q.receive(response.Text())
	}
	return err
}

func streamGemini(ctx context.Context, u user, q question) error {
	for response, err := range u.gemini(ctx).GenerateContentStream(ctx, q.model, genai.Text(q.prompt), nil) {
		if err != nil {
			return err
		}
		q.receive(response.Text())
	}
	return nil
}
