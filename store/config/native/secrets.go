package native

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

const secretPrefix = "${secret:"

// secretReference matches a reference to a secret, including the $ that would escape it.
var secretReference = regexp.MustCompile(`\$?` + regexp.QuoteMeta(secretPrefix) + config.SecretNamePattern + `\}`)

// isSecretReference reports whether text is one reference and nothing else, and so has nothing to hide.
func isSecretReference(text string) bool {
	return strings.HasPrefix(text, secretPrefix) && secretReference.FindString(text) == text
}

// markSecrets converts the references in the text of v to the form that the model uses, and records them.
func (p *parser) markSecrets(v source.Value, text string) string {
	return secretReference.ReplaceAllStringFunc(text, func(reference string) string {
		name, ok := strings.CutPrefix(strings.TrimSuffix(reference, "}"), secretPrefix)
		if !ok { // escaped
			return reference
		}

		name = strings.Clone(name)
		if at, known := slices.BinarySearch(p.model.Secrets, name); !known {
			p.model.Secrets = slices.Insert(p.model.Secrets, at, name)
			if p.secretPaths == nil {
				p.secretPaths = map[string]string{}
			}
			p.secretPaths[name] = v.Path.String()
		}
		return config.SecretReference(name)
	})
}

// bindCredential binds text that may refer to secrets.
func (p *parser) bindCredential(n *node, t *Type) *node {
	spelled := spelledAs(n.Value)
	template, ok := p.unescape(n.Value, p.markSecrets(n.Value, spelled))
	if !ok {
		return nil
	}

	n.Raw = source.Quote(literal(spelled))
	n.template = strings.Clone(template)
	n.text, ok = p.Text(n.Value, t.Describe())
	if !ok {
		p.incomplete = true
		return nil
	}
	return n
}

// rejectSecret reports a reference to a secret that markSecrets has not converted.
func (p *parser) rejectSecret(v source.Value) {
	if p.inCredential {
		p.reject(v, "has an invalid ${secret:NAME}: the value must be a string, and NAME must be %s", config.WantSecretName)
	} else {
		p.reject(v, "can't contain ${secret:NAME}: a secret is only allowed in requestHeaders, secretKey, "+
			"clientCertificate.key and a provider's key, which clients never see")
	}
}

// headerValue reads the value of a header, which may refer to secrets.
func (p *parser) headerValue(n *node) string {
	s, _ := p.HeaderValue(n.Value)
	return cmp.Or(n.template, s)
}
