package llm

import (
	"context"
	"fmt"

	"github.com/anthropics/anthropic-sdk-go/v2"
	"github.com/anthropics/anthropic-sdk-go/v2/option"
)

func serveMessages(c *call) {
	if c.r.Header.Get("Anthropic-Version") == "" {
		c.t.Error("the request has no anthropic-version")
	}
	counts := func(output, thinking int) string {
		return fmt.Sprintf(`"input_tokens":%d,"cache_read_input_tokens":%d,"cache_creation_input_tokens":%d,"output_tokens":%d,
			"output_tokens_details":{"thinking_tokens":%d},"server_tool_use":null`, c.input, c.cached, c.written+c.written1h, output, thinking)
	}
	stop := func(reason string) string {
		return `"container":null,"stop_details":null,"stop_sequence":null,"stop_reason":` + reason
	}
	message := func(content, reason, counts string) string {
		return fmt.Sprintf(`{"type":"message","id":"msg_1","role":"assistant","model":%q,"diagnostics":null,"content":[%s],%s,
			"usage":{%s,"cache_creation":{"ephemeral_5m_input_tokens":%d,"ephemeral_1h_input_tokens":%d},
			"inference_geo":"global","service_tier":"standard","speed":"standard"}}`, c.Model, content, stop(reason), counts, c.written, c.written1h)
	}
	block := func(text string) string { return `{"type":"text","citations":null,"text":` + quote(text) + `}` }
	if !c.Stream {
		c.generateAll()
		reply[anthropic.Message](c, message(block(answer), `"end_turn"`, counts(c.output+c.reasoning, c.reasoning)))
		return
	}
	event := func(kind, fields string) (*call, string, string) {
		return c, kind, `{"type":"` + kind + `"` + fields + `}`
	}
	emit[anthropic.MessageStartEvent](event("message_start", `,"message":`+message("", "null", counts(1, 0))))
	emit[anthropic.ContentBlockStartEvent](event("content_block_start", `,"index":0,"content_block":`+block("")))
	c.send("ping", `{"type":"ping"}`)
	if !c.generate(4, func(piece string) {
		emit[anthropic.ContentBlockDeltaEvent](event("content_block_delta", `,"index":0,"delta":{"type":"text_delta","text":`+quote(piece)+`}`))
	}) {
		c.send("error", `{"type":"error","error":{"type":"overloaded_error","message":"Overloaded"}}`)
		return
	}
	emit[anthropic.ContentBlockStopEvent](event("content_block_stop", `,"index":0`))
	emit[anthropic.MessageDeltaEvent](event("message_delta", `,"delta":{`+stop(`"end_turn"`)+`},"usage":{`+counts(c.output+c.reasoning, c.reasoning)+`}`))
	emit[anthropic.MessageStopEvent](event("message_stop", ""))
}

func serveCountTokens(c *call) {
	reply[anthropic.MessageTokensCount](c, fmt.Sprintf(`{"input_tokens":%d}`, c.input))
}

func (u user) anthropic() *anthropic.Client {
	return new(anthropic.NewClient(option.WithBaseURL(u.url), option.WithAPIKey(u.key)))
}

func messageParams(q question) anthropic.MessageNewParams {
	return anthropic.MessageNewParams{
		Model: anthropic.Model(q.model), MaxTokens: 4096,
		Messages: []anthropic.MessageParam{anthropic.NewUserMessage(anthropic.NewTextBlock(q.prompt))},
	}
}

func askMessages(ctx context.Context, u user, q question) error {
	message, err := u.anthropic().Messages.New(ctx, messageParams(q))
	if err == nil {
		q.receive(message.Content[0].Text)
	}
	return err
}

func streamMessages(ctx context.Context, u user, q question) error {
	stream := u.anthropic().Messages.NewStreaming(ctx, messageParams(q))
	defer stream.Close()
	for stream.Next() {
		q.receive(stream.Current().Delta.Text)
	}
	return stream.Err()
}
