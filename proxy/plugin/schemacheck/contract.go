// Package schemacheck checks requests against what the document of a domain says about them: plugin
// VALIDATE. Values are checked where they stand in the request. A rule takes at most as many steps
// as are in proportion to the request, however the schemas refer to each other.
package schemacheck

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/store/catalog"
)

// Set has the schemas of a domain. It is read-only.
type Set struct{ validators []*validator }

// NewSet compiles the schemas of a domain.
func NewSet(d *catalog.Domain) (*Set, error) {
	validators, faults := compile(d.Schemas)
	if faults != nil {
		return nil, fmt.Errorf("schema %d: %s", faults[0].Schema, faults[0].Message)
	}
	return &Set{validators}, nil
}

// validator is that of a schema.
func (s *Set) validator(schema int) *validator {
	if schema == catalog.NoSchema || schema >= len(s.validators) {
		return nil
	}
	return s.validators[schema]
}

// Endpoint checks the requests of one endpoint. It is read-only.
type Endpoint struct {
	parameters []parameter
	// inQuery is true if a parameter stands in the query.
	inQuery bool
	// pattern finds the variables of the path; nil: no parameter needs one.
	pattern *route.Pattern
	body    *bodyValidator
	// query is what the whole query must be; nil: parameters describe it.
	query *bodyValidator
}

type parameter struct {
	catalog.Parameter
	name []byte
	*validator
	kinds kind
	// segment is which part of the path the parameter is, counted from 1; 0: pattern says it.
	segment int
	// isSpread: the parameter is an object whose members stand for themselves, in the query or as
	// cookies. fields are its properties; other members pass.
	isSpread bool
	fields   []string
}

// Endpoint compiles the contract of an endpoint. pattern is its path as requests are matched.
func (s *Set) Endpoint(e *catalog.Endpoint, pattern string) (*Endpoint, error) {
	of := &Endpoint{}
	segments := strings.Split(pattern, "/")
	for _, p := range e.Contract.Parameters {
		one := parameter{Parameter: p, name: []byte(p.Name), validator: s.validator(p.Schema)}
		one.kinds = one.accepts()
		if isForm := p.In == catalog.InQuery && p.Style == catalog.StyleForm || p.Style == catalog.StyleCookie; isForm && p.Explode && one.kinds&^null == object {
			one.isSpread, one.fields = true, one.validator.fieldNames()
		}
		switch p.In {
		case catalog.InQuery:
			of.inQuery = true
		case catalog.InPath:
			if !strings.Contains(pattern, "{"+p.Name+"}") && !strings.Contains(pattern, "{"+p.Name+":") {
				continue // nobody can send it
			}
			if i := slices.Index(segments, "{"+p.Name+"}"); i > 0 && !strings.Contains(pattern, "**") && !strings.Contains(pattern, "//") {
				one.segment = i
			} else if of.pattern == nil {
				compiled, err := route.Compile(pattern)
				if err != nil {
					return nil, err
				}
				of.pattern = compiled
			}
		}
		of.parameters = append(of.parameters, one)
	}
	if q := e.Contract.Query; q != nil {
		of.query = s.body(q)
	}
	if b := e.Contract.Body; b != nil {
		of.body = s.body(b)
	}
	return of, nil
}
