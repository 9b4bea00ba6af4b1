package plugin

import (
	"crypto/sha256"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/store/catalog"
)

// apiKey is the plugin API_KEY: the client must send the API key of a consumer. The consumer
// belongs to the domain, or to a product that includes the domain.
type apiKey struct {
	*consumers
	header []byte
}

func buildAPIKey(env *Env, d *catalog.Domain) (Step, error) {
	from := d.Plugins.APIKey
	if from == nil {
		return nil, nil
	}
	k := &apiKey{consumers: env.consumers, header: []byte(catalog.DefaultAPIKeyHeader)}
	if from.Header != "" {
		k.header = []byte(from.Header)
	}
	k.authenticate = newChallenge("ApiKey", d.Key, `, header="`+string(k.header)+`"`)
	return k, nil
}

// check finds the consumer by the key.
func (k *apiKey) check(c *Exchange) error {
	value, _ := c.Request.Fields.Value(k.header)
	k.hide(c)
	c.Challenge = k.authenticate
	if len(value) == 0 {
		return apierror.KeyUnknown
	}
	return k.byKey(c, value)
}

// Serve implements Step. If a token may replace the key, JWT decides about a call without a key.
func (k *apiKey) Serve(c *Exchange) (responded bool, err error) {
	err = k.check(c)
	if len(k.claims) > 0 && !k.isSent(c) {
		return false, nil
	}
	return false, err
}

func (k *apiKey) isSent(c *Exchange) bool {
	value, _ := c.Request.Fields.Value(k.header)
	return len(value) > 0
}

// hide removes the API key, and what the client says about the consumer, from requests to other
// servers.
func (k *apiKey) hide(c *Exchange) {
	c.Request.Hide(k.header, header.Replaced)
	c.hideConsumer()
}

// Sender returns the consumer who sent the call, for logs; nil if there is none. It also works if a
// step before API_KEY has ended the call, or if API_KEY has refused the consumer.
func (d *Domain) Sender(c *Exchange) *catalog.Consumer {
	if c.Consumer != nil || d.keys == nil {
		return c.Consumer
	}
	value, _ := c.Request.Fields.Value(d.keys.header)
	if len(value) == 0 {
		return nil
	}
	who, _ := d.keys.keys.Caller(d.keys.domain, sha256.Sum256(value))
	return who
}

// rejectConsumer is the finding for a consumer that may not call.
func rejectConsumer(c *Exchange, err error) Finding {
	rejection, _ := err.(*apierror.Sealed)
	return reject(rejection, c.Cause.Error())
}

// Explain implements Step.
func (k *apiKey) Explain(c *Exchange) Finding {
	name := string(k.header)
	switch err := k.check(c); {
	case err == nil:
		return pass("the key is that of " + k.describe(c.Consumer))
	case !k.isSent(c) && len(k.claims) > 0:
		return pass(name + " is missing; a token may replace the key")
	case !k.isSent(c):
		return reject(apierror.KeyUnknown, name+" is missing")
	case err == apierror.KeyUnknown:
		return reject(apierror.KeyUnknown, name+" holds the key of no consumer of this domain")
	default:
		return rejectConsumer(c, err)
	}
}
