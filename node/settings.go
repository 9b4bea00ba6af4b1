package node

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store/quantity"
)

// EnvPrefix is the prefix of all Tollgate environment variables.
const EnvPrefix = "TOLLGATE_"

// Kind is a setting's type, as shown in the help.
type Kind string

// Setting kinds. Values have the Go type string, []string (for lists), bool, time.Duration, int, float64 or
// Size.
const (
	Text     Kind = "string"
	Address  Kind = "HOST:PORT"
	File     Kind = "PATH"
	List     Kind = "URL,..."
	Files    Kind = "PATH,..."
	Subnets  Kind = "CIDR,..."
	Regions  Kind = "NAME=URL,..."
	Toggle   Kind = "bool"
	Duration Kind = "duration"
	Number   Kind = "int"
	Bytes    Kind = "SIZE" // 65536, 64KiB, 10MiB
	Ratio    Kind = "0..1"
)

// IsList reports whether values of this kind are lists.
func (k Kind) IsList() bool { return k == List || k == Files || k == Subnets || k == Regions }

// Setting declares a setting that can be given as a flag, an environment variable or a config file key. The
// flags, help, validation and docs/reference/settings.md are all generated from Settings.
type Setting struct {
	Name string
	Kind Kind
	// Default is the default value, if any.
	Default any
	// Low and High are optional bounds for durations, numbers and sizes. A Low of one nanosecond means "more
	// than 0".
	Low, High any
	// OneOf lists the allowed values of an enumeration.
	OneOf []string
	// Help appears in both the command-line help and the reference. Note appears only in the reference.
	Help, Note string

	// field returns a pointer to the value in Config. It is nil for settings that are needed before a Config
	// exists.
	field func(*Config) any
	// limit names the proxy.Config field that supplies the default and bounds.
	limit string
}

// SettingNamed looks up a setting by name in Settings and Former.
func SettingNamed(name string) (Setting, bool) {
	for _, list := range [][]Setting{Settings, Former} {
		if i := slices.IndexFunc(list, func(s Setting) bool { return s.Name == name }); i >= 0 {
			return list[i], true
		}
	}
	return Setting{}, false
}

// SettingNames returns the names of all settings.
func SettingNames() []string {
	names := make([]string, len(Settings))
	for i, s := range Settings {
		names[i] = s.Name
	}
	return names
}

// Env returns the name of the setting's environment variable.
func (s Setting) Env() string {
	return EnvPrefix + strings.ToUpper(strings.ReplaceAll(s.Name, "-", "_"))
}

// Parse parses a flag or environment value. Bounds are checked later, by Config.Validate.
func (s Setting) Parse(text string) (any, error) {
	switch s.Kind {
	case Toggle:
		b, err := strconv.ParseBool(text)
		if err != nil {
			return nil, fmt.Errorf("must be true or false, got %q", text)
		}
		return b, nil

	case Duration:
		d, ok := quantity.ParseDuration(text)
		if ok && d == 0 && s.Low == time.Duration(0) {
			return d, nil
		}
		if !ok || d <= 0 {
			return nil, fmt.Errorf("must be a positive duration, such as 500ms or 2s, got %q", text)
		}
		return d, nil

	case Number:
		n, err := strconv.Atoi(quantity.Ungroup(text))
		if err != nil || n < 1 {
			return nil, fmt.Errorf("must be a positive integer, got %q", text)
		}
		return n, nil

	case Bytes:
		if text == "0" && s.Low == Size(0) {
			return Size(0), nil
		}
		return parseSize(text)

	case List, Files, Subnets, Regions:
		return splitList(text)

	case Ratio:
		r, err := strconv.ParseFloat(text, 64)
		if err != nil || !(r >= 0 && r <= 1) {
			return nil, fmt.Errorf("must be a number from 0 to 1, such as 0.01, got %q", text)
		}
		return r, nil
	}

	if s.OneOf != nil && !slices.Contains(s.OneOf, text) {
		return nil, fmt.Errorf("must be one of %s, got %q", strings.Join(s.OneOf, ", "), text)
	}
	return text, nil
}

func splitList(text string) ([]string, error) {
	var list []string
	for item := range strings.SplitSeq(text, ",") {
		item = strings.TrimSpace(item)
		if item == "" {
			return nil, errors.New("has an empty item; separate items with a single comma")
		}
		list = append(list, item)
	}
	return list, nil
}

// Put stores value in c. Its Go type must match the setting's Kind.
func (s Setting) Put(c *Config, value any) {
	if s.field == nil || value == nil {
		return
	}

	switch field := s.field(c).(type) {
	case *string:
		*field = value.(string)
	case *[]string:
		*field = value.([]string)
	case *bool:
		*field = value.(bool)
	case *float64:
		*field = value.(float64)
	case *time.Duration:
		*field = value.(time.Duration)
	case *int64:
		*field = int64(value.(Size))
	case *int:
		if size, ok := value.(Size); ok {
			*field = int(size)
			return
		}
		*field = value.(int)
	}
}

// Value returns the setting's value in c, or nil if Config has no field for it.
func (s Setting) Value(c *Config) any {
	if s.field == nil {
		return nil
	}

	switch field := s.field(c).(type) {
	case *string:
		return *field
	case *[]string:
		return *field
	case *bool:
		return *field
	case *float64:
		return *field
	case *time.Duration:
		return *field
	case *int64:
		return Size(*field)
	case *int:
		if s.Kind == Bytes {
			return Size(*field)
		}
		return *field
	}
	return nil
}

// applyDefaults replaces zero values with their defaults, and returns an error for each value that is out of
// bounds.
func (c *Config) applyDefaults() (errs []error) {
	outOfBounds := map[string]*proxy.OutOfBounds{}
	for _, p := range c.DataPlane.OutOfBounds() {
		outOfBounds[p.Setting] = p
	}

	for _, s := range Settings {
		if s.limit != "" {
			if p := outOfBounds[s.limit]; p != nil {
				errs = append(errs, fmt.Errorf("--%s %v: must be %s", s.Name, p.Value, s.rawBounds()))
			}
			continue
		}

		if s.field == nil || s.Low == nil {
			continue
		}
		switch field := s.field(c).(type) {
		case *time.Duration:
			errs = append(errs, applyDefault(s, field)...)
		case *int:
			errs = append(errs, applyDefault(s, field)...)
		case *int64:
			errs = append(errs, applyDefault(s, (*Size)(field))...)
		}
	}
	return errs
}

func applyDefault[T int | Size | time.Duration](s Setting, field *T) []error {
	if *field == 0 {
		*field = s.Default.(T)
	}
	if *field < s.Low.(T) || *field > s.High.(T) {
		return []error{fmt.Errorf("--%s %v: must be %s", s.Name, *field, s.Bounds())}
	}
	return nil
}

// Bounds describes the allowed values, or returns "" if they are unrestricted.
func (s Setting) Bounds() string {
	switch {
	case s.OneOf != nil:
		return strings.Join(s.OneOf, ", ")
	case s.Low == nil:
		return ""
	case s.Low == time.Duration(1):
		return fmt.Sprintf("more than 0 and at most %v", s.High)
	case s.Low == time.Duration(0):
		return fmt.Sprintf("0 to %v", s.High)
	}
	return fmt.Sprintf("%v to %v", s.Low, s.High)
}

// rawBounds is like Bounds, but prints sizes as plain numbers to match the value shown in errors.
func (s Setting) rawBounds() string {
	if low, ok := s.Low.(Size); ok {
		return fmt.Sprintf("%d to %d", int64(low), int64(s.High.(Size)))
	}
	return s.Bounds()
}

// Size is a number of bytes, written with a unit where possible: 65536, 64KiB, 10MiB, 1GiB.
type Size int64

// sizeUnits is ordered from largest to smallest.
var sizeUnits = [...]struct {
	name  string
	bytes Size
}{{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

// String formats the size in the largest unit that divides it evenly.
func (s Size) String() string {
	for _, u := range sizeUnits {
		if s != 0 && s%u.bytes == 0 {
			return fmt.Sprint(int64(s/u.bytes)) + u.name
		}
	}
	return fmt.Sprint(int64(s))
}

func parseSize(text string) (Size, error) {
	digits, unit := strings.TrimSuffix(text, "B"), Size(1)
	for _, u := range sizeUnits {
		if before, ok := strings.CutSuffix(text, u.name); ok {
			digits, unit = before, u.bytes
		}
	}

	n, err := strconv.ParseInt(quantity.Ungroup(digits), 10, 64)
	if err != nil || n < 1 || n > math.MaxInt64/int64(unit) {
		return 0, fmt.Errorf("must be a number of bytes or a size such as 64KiB or 10MiB, got %q", text)
	}
	return Size(n) * unit, nil
}
