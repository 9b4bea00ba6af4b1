package schemacheck

import (
	"errors"
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"
	kinds "github.com/santhosh-tekuri/jsonschema/v6/kind"

	"github.com/tollgate/tollgate/store/catalog"
)

// faultsOf finds the places of the mistakes in a schema.
func faultsOf(err error) (faults []catalog.SchemaFault) {
	var invalid *jsonschema.SchemaValidationError
	var wrong *jsonschema.ValidationError
	if !errors.As(err, &invalid) || !errors.As(invalid.Err, &wrong) {
		return []catalog.SchemaFault{{Message: err.Error()}}
	}
	var add func(*jsonschema.ValidationError)
	add = func(e *jsonschema.ValidationError) {
		for _, cause := range e.Causes {
			add(cause)
		}
		at := e.InstanceLocation
		if len(e.Causes) > 0 || slices.ContainsFunc(faults, func(f catalog.SchemaFault) bool { return isWithin(f.Pointer, at) }) {
			return
		}
		faults = slices.DeleteFunc(faults, func(f catalog.SchemaFault) bool { return isWithin(at, f.Pointer) }) // this one tells more
		faults = append(faults, catalog.SchemaFault{Pointer: at, Message: "is not what a schema can have here: " + reasonOf(e)})
	}
	add(wrong)
	return faults
}

// reasonOf says what is wrong, with the value that stands there.
func reasonOf(e *jsonschema.ValidationError) string {
	reason := e.ErrorKind.LocalizedString(english)
	at := e.InstanceLocation
	switch k := e.ErrorKind.(type) {
	case *kinds.Enum:
		if got, ok := k.Got.(string); ok {
			return reason + ", not '" + got + "'"
		}
	case *kinds.Type:
		if n := len(at); n > 0 && at[n-1] == "required" && k.Got == "boolean" {
			for at = at[:n-1]; len(at) > 1 && at[len(at)-2] == "anyOf"; { // the conversion of nullable
				at = at[:len(at)-2]
			}
			if n := len(at); n > 1 && at[n-2] == "properties" {
				return "true belongs into the object around the property, as required: [" + at[n-1] + "]"
			}
			return "true belongs beside the schema of a parameter, or into the object around a property, as a list of names"
		}
	}
	return reason
}

// isWithin tells whether a pointer leads to a place, or into it.
func isWithin(pointer, location []string) bool {
	return len(pointer) >= len(location) && slices.Equal(pointer[:len(location)], location)
}
