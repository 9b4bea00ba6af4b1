package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/store/config/spelling"
)

// flagValue adapts a setting to pflag.Value. value is nil until the flag is set.
type flagValue struct {
	node.Setting
	value any
}

// Set parses the flag's value. Repeating a list flag appends to it.
func (f *flagValue) Set(text string) error {
	v, err := f.Parse(text)
	if err != nil {
		return err
	}
	if more, ok := v.([]string); ok && f.value != nil {
		v = append(f.value.([]string), more...)
	}
	f.value = v
	return nil
}

// Type returns the value's placeholder for the help.
func (f *flagValue) Type() string {
	if f.OneOf != nil {
		return strings.Join(f.OneOf, "|")
	}
	return string(f.Kind)
}

// String returns the value, or the default if the flag is not set.
func (f *flagValue) String() string {
	v := f.value
	if v == nil {
		v = f.Default
	}
	if v == nil {
		return ""
	}
	return fmt.Sprint(v)
}

// given is a setting's value and its source: the name of the flag, variable or config file key.
type given struct {
	value any
	from  string
}

// settings contains a node's resolved settings.
type settings struct {
	given map[string]given
	// key is the cluster key, if it was given directly in the environment.
	key string
	// token is the legacy secret or its file name. token.from is empty if neither is set.
	token given
	// tokenIsFile is true if token is a file name.
	tokenIsFile bool
}

// text returns a string setting's value.
func (s *settings) text(name string) string {
	text, _ := s.given[name].value.(string)
	return text
}

// sourceDefault is the source of a default value.
const sourceDefault = "default"

// resolveSettings resolves the node's settings. From highest to lowest precedence, they come from flags, the
// environment, the config file and the defaults. All errors in the environment and the file are reported
// together.
func resolveSettings(flags *pflag.FlagSet, env map[string]string) (*settings, error) {
	file, fileErr := fromFile(configFile(flags, env))
	environ, envErr := fromEnv(env)
	if err := errors.Join(envErr, fileErr); err != nil {
		return nil, &cli.UsageError{Err: err}
	}

	resolved := &settings{given: map[string]given{}}
	commandLine := fromFlags(flags)
	sources := []source{file, environ, commandLine} // in increasing precedence
	for _, s := range node.Settings {
		resolved.given[s.Name] = given{s.Default, sourceDefault}
		for _, src := range sources {
			if value, ok := src.values[s.Name]; ok {
				resolved.given[s.Name] = given{value, src.name(s)}
			}
		}
	}

	if err := resolved.resolveToken(sources); err != nil {
		return nil, err
	}
	if err := resolved.resolveKey(env, environ, commandLine); err != nil {
		return nil, err
	}
	resolved.findCredentials(env)
	return resolved, nil
}

// envCredentials is the directory where systemd puts a unit's credentials (LoadCredential=).
const envCredentials = "CREDENTIALS_DIRECTORY"

// findCredentials falls back to systemd credentials for secrets that are not configured.
func (s *settings) findCredentials(env map[string]string) {
	dir := env[envCredentials]
	if dir == "" || s.token.from != "" {
		return
	}

	for name, file := range map[string]string{node.ClusterKeyFile: "cluster.key", node.AdminTokenFile: "admin.tokens"} {
		path := filepath.Join(dir, file)
		keyFromEnv := name == node.ClusterKeyFile && s.key != ""
		if s.text(name) != "" || keyFromEnv {
			continue
		}
		if _, err := os.Stat(path); err == nil {
			s.given[name] = given{path, envCredentials}
		}
	}
}

// resolveToken takes the legacy secret, as a value or a file, from the source with the highest precedence. If an
// admin token file is configured, it ignores the environment, because the token variables are then meant for
// client commands.
func (s *settings) resolveToken(weakestFirst []source) error {
	token, tokenFile := node.Former[0], node.Former[1]
	for _, src := range weakestFirst {
		if src.isEnv && s.text(node.AdminTokenFile) != "" {
			continue
		}

		value, isToken := src.values[token.Name]
		path, isFile := src.values[tokenFile.Name]
		switch {
		case isToken && isFile:
			return cli.Usagef("%s cannot be combined with %s", src.name(token), src.name(tokenFile))
		case isToken:
			s.token = given{value, src.name(token)}
			s.tokenIsFile = false
		case isFile:
			s.token = given{path, src.name(tokenFile)}
			s.tokenIsFile = true
		}
	}
	return nil
}

// warnOfLegacySecret warns that the legacy secret is deprecated, and names its replacements.
func (s *settings) warnOfLegacySecret(cfg node.Config) {
	if s.token.from == "" {
		return
	}
	message := "this setting is deprecated: set the cluster key with --" + node.ClusterKeyFile +
		" (generate one with `tollgate keygen`) and the admin tokens with --" + node.AdminTokenFile +
		" (one ROLE NAME TOKEN per line); its value is used for whichever of the two is not set"
	cfg.Logger.Warn(message, "setting", s.token.from)
}

// resolveKey decides where the cluster key comes from. The flag overrides the environment, which overrides the
// config file. Only one of the two environment variables may be set.
func (s *settings) resolveKey(env map[string]string, environ, flags source) error {
	key := env[envClusterKey]
	if key == "" {
		return nil
	}

	file, _ := node.SettingNamed(node.ClusterKeyFile)
	if _, ok := flags.values[file.Name]; ok {
		return nil
	}
	if _, ok := environ.values[file.Name]; ok {
		return cli.Usagef("%s and %s are both set; unset one of them", envClusterKey, environ.name(file))
	}

	s.key = key
	delete(s.given, file.Name)
	return nil
}

// config builds a node.Config, reading the cluster key from its file.
func (s *settings) config() (node.Config, error) {
	var cfg node.Config
	for _, setting := range node.Settings {
		setting.Put(&cfg, s.given[setting.Name].value)
	}

	var err error
	if s.key != "" {
		cfg.ClusterKey, err = checkClusterKey(envClusterKey, s.key)
	} else if file := s.text(node.ClusterKeyFile); file != "" {
		cfg.ClusterKey, err = readClusterKey("--"+node.ClusterKeyFile, file)
	}
	if err != nil || s.token.from == "" {
		return cfg, err
	}

	if text := s.token.value.(string); s.tokenIsFile {
		cfg.Token, err = readLegacySecret(s.token.from, text)
	} else {
		cfg.Token, err = checkSecret(s.token.from, text)
	}
	return cfg, err
}

// source is one source of settings.
type source struct {
	// name returns a setting's name as it is written in this source.
	name   func(node.Setting) string
	values map[string]any
	isEnv  bool
}

func fromFlags(flags *pflag.FlagSet) source {
	values := map[string]any{}
	flags.Visit(func(f *pflag.Flag) {
		if v, ok := f.Value.(*flagValue); ok {
			values[f.Name] = v.value
		}
	})
	return source{name: func(s node.Setting) string { return "--" + s.Name }, values: values}
}

// fromEnv reads settings from the environment, ignoring empty variables.
func fromEnv(env map[string]string) (source, error) {
	values := map[string]any{}
	var errs []error
	for _, s := range slices.Concat(node.Settings, node.Former) {
		text := env[s.Env()]
		if text == "" {
			continue
		}
		value, err := s.Parse(text)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.Env(), err))
			continue
		}
		values[s.Name] = value
	}
	return source{name: node.Setting.Env, values: values, isEnv: true}, errors.Join(errs...)
}

// configFile returns the config file's path, or "".
func configFile(flags *pflag.FlagSet, env map[string]string) string {
	if f := flags.Lookup(flagConfig); f != nil && f.Changed {
		return f.Value.String()
	}
	return strings.TrimSpace(env[node.EnvPrefix+"CONFIG"])
}

// maxConfigBytes caps the config file. A larger file must be the wrong one.
const maxConfigBytes = 1 << 20

// fromFile reads a YAML config file. It rejects unknown keys, so that a misspelled setting doesn't silently
// keep its default.
func fromFile(path string) (source, error) {
	src := source{name: func(s node.Setting) string { return s.Name + " in " + path }, values: map[string]any{}}
	if path == "" {
		return src, nil
	}
	root, err := readYAML(path)
	if err != nil {
		return src, fmt.Errorf("--config %w", err)
	}
	if root == nil {
		return src, nil
	}

	var errs []error
	report := func(where *yaml.Node, format string, args ...any) {
		errs = append(errs, fmt.Errorf("%s:%d: %s", path, where.Line, fmt.Sprintf(format, args...)))
	}
	for i := 0; i+1 < len(root.Content); i += 2 {
		key, valueNode := root.Content[i], root.Content[i+1]
		s, known := node.SettingNamed(key.Value)
		if !known {
			report(key, "unknown setting %q%s", key.Value, didYouMean(key.Value))
			continue
		}
		if _, twice := src.values[s.Name]; twice {
			report(key, "%s is given twice", s.Name)
			continue
		}

		value, err := fromYAML(s, valueNode)
		if err != nil {
			report(valueNode, "%s %v", s.Name, err)
			continue
		}
		src.values[s.Name] = value
	}
	return src, errors.Join(errs...)
}

// readYAML returns a file's root mapping, or nil if the file is empty.
func readYAML(path string) (*yaml.Node, error) {
	raw, err := node.ReadTextFile(path, maxConfigBytes)
	if err != nil {
		return nil, err
	}
	if !utf8.Valid(raw) {
		return nil, fmt.Errorf("%s: is not valid UTF-8; save it as UTF-8", path)
	}

	dec := yaml.NewDecoder(bytes.NewReader(raw))
	var doc, second yaml.Node
	if err := dec.Decode(&doc); errors.Is(err, io.EOF) {
		return nil, nil
	} else if err != nil {
		if before, _, found := bytes.Cut(raw, []byte("\u00a0")); found {
			return nil, fmt.Errorf("%s:%d: contains a no-break space, probably pasted from a web page or word processor; "+
				"replace it with an ordinary space",
				path, 1+bytes.Count(before, []byte("\n")))
		}
		return nil, fmt.Errorf("%s: is not valid YAML: %s", path, strings.TrimPrefix(err.Error(), "yaml: "))
	}
	if err := dec.Decode(&second); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: must contain only one YAML document", path)
	}

	root := doc.Content[0]
	if root.Kind == yaml.ScalarNode && root.Tag == "!!null" {
		return nil, nil
	}
	if root.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("%s: must consist of \"setting: value\" lines, such as \"id: n1\"", path)
	}
	return root, nil
}

// fromYAML parses a setting from a YAML node. A number is accepted verbatim where a string is expected.
func fromYAML(s node.Setting, value *yaml.Node) (any, error) {
	if value.Kind == yaml.AliasNode {
		value = value.Alias
	}
	if value.Kind == yaml.SequenceNode && s.Kind.IsList() {
		return listFromYAML(value)
	}
	if value.Kind != yaml.ScalarNode {
		return nil, fmt.Errorf("must be %s, got %s", nounFor(s), nounOf(value))
	}

	switch value.Tag {
	case "!!null":
		return nil, errors.New("has no value; add one, or remove the line")
	case "!!bool":
		if s.Kind != node.Toggle {
			return nil, fmt.Errorf("must be %s, got a boolean; put it in quotes if you mean the word", nounFor(s))
		}
	default:
		if s.Kind == node.Toggle {
			return nil, fmt.Errorf("must be true or false, got %q", value.Value)
		}
	}
	return s.Parse(value.Value)
}

func listFromYAML(sequence *yaml.Node) (any, error) {
	list := make([]string, len(sequence.Content))
	for i, item := range sequence.Content {
		if item.Kind != yaml.ScalarNode || item.Tag != "!!str" || item.Value == "" {
			return nil, fmt.Errorf("item %d must be a non-empty string", i+1)
		}
		list[i] = item.Value
	}
	return list, nil
}

// nounFor describes a setting's expected type for error messages.
func nounFor(s node.Setting) string {
	switch s.Kind {
	case node.Toggle:
		return "true or false"
	case node.Duration:
		return "a duration such as 2s"
	case node.Number:
		return "an integer"
	case node.Ratio:
		return "a number from 0 to 1"
	case node.Bytes:
		return "a size such as 10MiB"
	}
	if s.Kind.IsList() {
		return "a list"
	}
	return "a string"
}

func nounOf(node *yaml.Node) string {
	if node.Kind == yaml.SequenceNode {
		return "a list"
	}
	return "a mapping"
}

// didYouMean suggests the closest setting name, or lists all of them.
func didYouMean(key string) string {
	if near := spelling.Nearest(key, node.SettingNames()); near != "" {
		return fmt.Sprintf("; did you mean %q?", near)
	}
	return "; the valid settings are " + strings.Join(node.SettingNames(), ", ")
}

// clientVariables lists the known environment variables that are not node settings.
var clientVariables = []string{
	client.EnvAdminURL, client.EnvToken, envTokenFile, cli.EnvSecretKey, cli.EnvSecretKeyFile, envContainer,
}

// serviceVariable matches the variables that Kubernetes injects for a Service named tollgate or tollgate-*.
var serviceVariable = regexp.MustCompile(
	`^TOLLGATE_([A-Z0-9_]+_)?(SERVICE_(HOST|PORT)(_[A-Z0-9_]+)?|PORT(_[0-9]+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$`)

// nodeVariables returns the environment variables that a node reads.
func nodeVariables() []string {
	names := []string{node.EnvPrefix + strings.ToUpper(flagConfig), envClusterKey}
	for _, s := range node.Settings {
		names = append(names, s.Env())
	}
	return names
}

// unknownVariables returns the TOLLGATE_ variables that nothing reads.
func unknownVariables(env map[string]string) []string {
	known := append(nodeVariables(), clientVariables...)
	var unknown []string
	for name := range env {
		if strings.HasPrefix(name, node.EnvPrefix) && !slices.Contains(known, name) && !serviceVariable.MatchString(name) {
			unknown = append(unknown, name)
		}
	}
	slices.Sort(unknown)
	return unknown
}

// warnOfEnvironment warns about unknown variables, so that a misspelled setting doesn't silently keep its
// default.
func (a *app) warnOfEnvironment(cfg node.Config) {
	for _, name := range unknownVariables(a.Env) {
		closest := cli.Closest(name, append(nodeVariables(), clientVariables...))
		cfg.Logger.Warn("ignoring unknown environment variable", "variable", name, "didYouMean", closest)
	}
}
