package plugin

import (
	"bytes"
	"slices"
	"sync"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/content"
	"github.com/tollgate/tollgate/proxy/plugin/schemacheck"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// InvalidRequests observes requests that don't match the OpenAPI document. It must be safe for concurrent use.
type InvalidRequests interface {
	// Rejected counts a rejected request.
	Rejected()
	// Reported counts a request that was let through, and logs its violation.
	Reported(endpoint, clientError string)
}

// validate implements the VALIDATE plugin, which checks requests against the OpenAPI document.
type validate struct {
	*schemacheck.Endpoint
	// body and parameters select what to check. If report is set, invalid requests are reported and let
	// through. If passLarge is set, bodies that cannot be checked are let through.
	body, parameters, report, passLarge bool
	maxChecked                          int // the largest body that is checked, in bytes
	endpoint                            string
	invalid                             InvalidRequests
}

func buildValidate(env *Env, api *config.API, endpoint *config.Endpoint) (Step, error) {
	from := api.Validate(endpoint)
	if from == nil || endpoint.Contract == nil {
		return nil, nil
	}

	if env.schemas == nil {
		set, err := schemacheck.NewSet(api)
		if err != nil {
			return nil, err
		}
		env.schemas = set
	}

	if keys := env.keyParameter; keys != nil { // the request no longer has that parameter
		withoutKey := *endpoint
		contract := *endpoint.Contract
		contract.Parameters = slices.DeleteFunc(slices.Clone(contract.Parameters), func(p config.Parameter) bool {
			return p.In == config.InQuery && keys.has([]byte(p.Name))
		})
		withoutKey.Contract = &contract
		endpoint = &withoutKey
	}

	checked, err := env.schemas.Endpoint(endpoint, env.Spelled(endpoint.Pattern))
	if err != nil {
		return nil, err
	}
	return &validate{
		Endpoint:   checked,
		body:       from.ChecksBody() && checked.TakesBody(),
		parameters: from.ChecksParameters(),
		report:     from.Mode == config.ValidateReport,
		passLarge:  from.LargeBodies == config.LargePass,
		maxChecked: env.BodyBuffer,
		endpoint:   endpoint.ID(),
		invalid:    env.Invalid,
	}, nil
}

// Serve implements Step.
func (v *validate) Serve(e *Exchange) (responded bool, err error) {
	clientError := ""
	if v.parameters {
		clientError = v.Parameters(&e.Request)
	}
	if clientError == "" && v.body {
		if clientError, err = v.checkBody(e); err != nil {
			return false, err
		}
	}
	if clientError == "" {
		return false, nil
	}

	e.ClientError = clientError
	if v.report {
		v.invalid.Reported(v.endpoint, clientError)
		return false, nil
	}
	v.invalid.Rejected()
	return false, apierror.NotInDocument(clientError)
}

// Explain implements Step.
func (v *validate) Explain(e *Exchange) Finding {
	if v.parameters {
		switch clientError := v.Parameters(&e.Request); {
		case clientError != "" && v.report:
			return pass("the request does not match the document, which is only reported: " + clientError)
		case clientError != "":
			return reject(apierror.NotInDocument(clientError), "the request does not match the document: "+clientError)
		}
	}

	switch {
	case v.body && !v.report:
		return unknown("the result depends on the body, which must match the document")
	case v.parameters:
		return pass("the parameters match the document")
	}
	return pass("errors in the body are only reported")
}

const tooLarge = "the body is longer than --body-buffer, or compressed other than with gzip, so that nothing can check it"

// uncheckable returns the violation for a body that cannot be checked, or "" if such bodies are allowed.
func (v *validate) uncheckable() string {
	if v.passLarge {
		return ""
	}
	return tooLarge
}

// checkBody validates the request body. err is only set if the body cannot be read.
func (v *validate) checkBody(e *Exchange) (clientError string, err error) {
	if e.Request.Length == 0 {
		return v.NoBody(), nil
	}

	schema, clientError := v.Of(e.Request.Fields.MediaType())
	// Don't read a gRPC body. It is not JSON, and the client may wait for a response before sending more.
	if schema == nil || e.Upstream.ResponseTimeout == upstream.Forever {
		return clientError, nil
	}
	if e.Request.Length > int64(v.maxChecked) {
		return v.uncheckable(), nil
	}

	pieces, whole, err := e.Bodies.HoldBody()
	if err != nil {
		return "", err
	}
	length := 0
	for _, p := range pieces {
		length += len(p)
	}
	if !whole || length > v.maxChecked {
		return v.uncheckable(), nil
	}

	var text []byte
	switch encoded := content.IsEncoded(e.Request.Fields); {
	case len(pieces) == 0:
		return v.NoBody(), nil
	case encoded:
		b := bodyBuffers.Get().(*bytes.Buffer)
		defer putBuffer(b)
		if !content.Decode(e.Request.Fields, b, pieces, v.maxChecked) {
			return v.uncheckable(), nil
		}
		text = b.Bytes()
	case len(pieces) == 1:
		text = pieces[0]
	default:
		b := bodyBuffers.Get().(*bytes.Buffer)
		defer putBuffer(b)
		for _, p := range pieces {
			b.Write(p)
		}
		text = b.Bytes()
	}

	if len(text) == 0 {
		return v.NoBody(), nil
	}
	return schema.Check(text), nil
}

// bodyBuffers pools the buffers for decompressing and joining bodies.
var bodyBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

const maxPooledBuffer = 128 << 10

// putBuffer returns a buffer to the pool, unless it has grown large.
func putBuffer(b *bytes.Buffer) {
	if b.Cap() <= maxPooledBuffer {
		b.Reset()
		bodyBuffers.Put(b)
	}
}
