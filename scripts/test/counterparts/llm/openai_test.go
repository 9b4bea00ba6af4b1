package llm

import (
	"context"
	"fmt"

	"github.com/openai/openai-go/v3"
	"github.com/openai/openai-go/v3/option"
	"github.com/openai/openai-go/v3/responses"
)

func serveChat(c *call) {
	head := `"id":"chatcmpl-1","created":1,"model":` + quote(c.Model)
	usage := func() string {
		prompt, completion := c.input+c.cached, c.output+c.reasoning
		return fmt.Sprintf(`{"prompt_tokens":%d,"completion_tokens":%d,"total_tokens":%d,
			"prompt_tokens_details":{"cached_tokens":%d,"audio_tokens":0},"completion_tokens_details":{"reasoning_tokens":%d}}`,
			prompt, completion, prompt+completion, c.cached, c.reasoning)
	}
	if !c.Stream {
		c.generateAll()
		reply[openai.ChatCompletion](c, fmt.Sprintf(`{%s,"object":"chat.completion","choices":[{"index":0,"finish_reason":"stop",
			"logprobs":null,"message":{"role":"assistant","refusal":null,"content":%s}}],"usage":%s}`, head, quote(answer), usage()))
		return
	}
	chunk := func(choices, usage string) {
		emit[openai.ChatCompletionChunk](c, "", fmt.Sprintf(`{%s,"object":"chat.completion.chunk","choices":[%s],"usage":%s}`, head, choices, usage))
	}
	delta := func(delta, finish string) {
		chunk(`{"index":0,"delta":`+delta+`,"finish_reason":`+finish+`}`, "null")
	}
	delta(`{"role":"assistant","content":""}`, "null")
	if !c.generate(1, func(piece string) { delta(`{"content":`+quote(piece)+`}`, "null") }) {
		c.send("", `{"error":{"message":"Overloaded","type":"server_error","param":null,"code":null}}`)
		return
	}
	delta(`{}`, `"stop"`)
	if c.StreamOptions.IncludeUsage {
		chunk("", usage())
	}
	c.send("", "[DONE]")
}

func serveResponses(c *call) {
	response := func(status, failure, output, usage string) string {
		return fmt.Sprintf(`{"id":"resp_1","object":"response","created_at":1,"model":%q,"status":%q,"error":%s,
			"incomplete_details":null,"instructions":null,"metadata":{},"access_programs":null,"parallel_tool_calls":true,
			"temperature":1,"top_p":1,"tool_choice":"auto","tools":[],"output":[%s],"usage":%s}`, c.Model, status, failure, output, usage)
	}
	completed := func() string {
		input, output := c.input+c.cached, c.output+c.reasoning
		return response("completed", "null",
			`{"type":"message","id":"msg_1","role":"assistant","status":"completed",
				"content":[{"type":"output_text","annotations":[],"text":`+quote(answer)+`}]}`,
			fmt.Sprintf(`{"input_tokens":%d,"output_tokens":%d,"total_tokens":%d,
				"input_tokens_details":{"cached_tokens":%d,"cache_write_tokens":0},"output_tokens_details":{"reasoning_tokens":%d}}`,
				input, output, input+output, c.cached, c.reasoning))
	}
	if !c.Stream {
		c.generateAll()
		reply[responses.Response](c, completed())
		return
	}
	sequence := 0
	event := func(kind, fields string) (*call, string, string) {
		sequence++
		return c, kind, fmt.Sprintf(`{"type":%q,"sequence_number":%d,%s}`, kind, sequence, fields)
	}
	const position = `"item_id":"msg_1","output_index":0,"content_index":0,"logprobs":[],`
	emit[responses.ResponseCreatedEvent](event("response.created", `"response":`+response("in_progress", "null", "", "null")))
	if !c.generate(1, func(piece string) {
		emit[responses.ResponseTextDeltaEvent](event("response.output_text.delta", position+`"delta":`+quote(piece)))
	}) {
		failed := response("failed", `{"code":"server_error","message":"Overloaded"}`, "", "null")
		emit[responses.ResponseFailedEvent](event("response.failed", `"response":`+failed))
		return
	}
	emit[responses.ResponseTextDoneEvent](event("response.output_text.done", position+`"text":`+quote(answer)))
	emit[responses.ResponseCompletedEvent](event("response.completed", `"response":`+completed()))
}

func serveInputTokens(c *call) {
	reply[responses.InputTokenCountResponse](c, fmt.Sprintf(`{"object":"response.input_tokens","input_tokens":%d}`, c.input))
}

func serveEmbeddings(c *call) {
	c.billed = true
	reply[openai.CreateEmbeddingResponse](c, fmt.Sprintf(`{"object":"list","model":%q,"usage":{"prompt_tokens":%d,"total_tokens":%[2]d},
		"data":[{"object":"embedding","index":0,"embedding":[0.25,-0.5]}]}`, c.Model, c.input))
}

func (u user) openAI() *openai.Client {
	return new(openai.NewClient(option.WithBaseURL(u.url+"/v1"), option.WithAPIKey(u.key)))
}

func chatParams(q question) openai.ChatCompletionNewParams {
	return openai.ChatCompletionNewParams{Model: q.model, Messages: []openai.ChatCompletionMessageParamUnion{openai.UserMessage(q.prompt)}}
}

func askChat(ctx context.Context, u user, q question) error {
	completion, err := u.openAI().Chat.Completions.New(ctx, chatParams(q))
	if err == nil {
		q.receive(completion.Choices[0].Message.Content)
	}
	return err
}

func streamChat(ctx context.Context, u user, q question) error {
	stream := u.openAI().Chat.Completions.NewStreaming(ctx, chatParams(q))
	defer stream.Close()
	for stream.Next() {
		chunk := stream.Current()
		if len(chunk.Choices) == 0 {
			return fmt.Errorf("the client didn't ask for %s", chunk.RawJSON())
		}
		q.receive(chunk.Choices[0].Delta.Content)
	}
	return stream.Err()
}

func responseParams(q question) responses.ResponseNewParams {
	return responses.ResponseNewParams{Model: q.model, Input: responses.ResponseNewParamsInputUnion{OfString: openai.String(q.prompt)}}
}

func askResponses(ctx context.Context, u user, q question) error {
	response, err := u.openAI().Responses.New(ctx, responseParams(q))
	if err == nil {
		q.receive(response.OutputText())
	}
	return err
}

func streamResponses(ctx context.Context, u user, q question) error {
	stream := u.openAI().Responses.NewStreaming(ctx, responseParams(q))
	defer stream.Close()
	for stream.Next() {
		switch event := stream.Current().AsAny().(type) {
		case responses.ResponseTextDeltaEvent:
			q.receive(event.Delta)
		case responses.ResponseFailedEvent:
			return fmt.Errorf("failed: %s", event.Response.Error.Message)
		}
	}
	return stream.Err()
}
