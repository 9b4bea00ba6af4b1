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
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/store/config/spelling"
)

// flagValue lets a flag be read by its setting (pflag.Value). value is nil
// until the flag is given.
type flagValue struct {
	node.Setting
	value any
}

// Set reads one use of the flag; a list may be given in several.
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

// Type is the word for the value in the help.
func (f *flagValue) Type() string {
	if f.OneOf != nil {
		return strings.Join(f.OneOf, "|")
	}
	return string(f.Kind)
}

// String is the value, or the default as the help shows it.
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

// given is a setting's value and where it comes from: the flag, the variable,
// or the key of a file, as people spell it there.
type given struct {
	value any
	from  string
}

// settings are the values of a node's settings by their names.
type settings struct {
	given map[string]given
	// key is the cluster's, where a variable holds it.
	key string
	// token is the secret of an earlier release's node, or the file that holds it;
	// from is empty where there is none.
	token given
	// tokenIsFile tells which of the two token is.
	tokenIsFile bool
}

// text is the value of a setting that is a text.
func (s *settings) text(name string) string {
	text, _ := s.given[name].value.(string)
	return text
}

// byDefault is where a value comes from that nobody set.
const byDefault = "default"

// settingsOf gathers the node's settings: flags before environment before
// configuration file before defaults. Everything wrong with environment and
// file is reported at once.
func settingsOf(flags *pflag.FlagSet, env map[string]string) (*settings, error) {
	file, fileErr := fromFile(configFile(flags, env))
	environ, envErr := fromEnv(env)
	if err := errors.Join(envErr, fileErr); err != nil {
		return nil, &cli.UsageError{Err: err}
	}
	all := &settings{given: map[string]given{}}
	sources := []source{file, environ, fromFlags(flags)} // the later wins
	for _, s := range node.Settings {
		all.given[s.Name] = given{s.Default, byDefault}
		for _, src := range sources {
			if value, ok := src.values[s.Name]; ok {
				all.given[s.Name] = given{value, src.name(s)}
			}
		}
	}
	if err := all.settleToken(sources); err != nil {
		return nil, err
	}
	if err := all.settleKey(env, sources); err != nil {
		return nil, err
	}
	all.findCredentials(env)
	return all, nil
}

// envCredentials is where systemd puts the secrets of a unit (LoadCredential=).
const envCredentials = "CREDENTIALS_DIRECTORY"

// findCredentials takes the secrets that no setting names from the credentials of the unit.
func (all *settings) findCredentials(env map[string]string) {
	dir := env[envCredentials]
	if dir == "" || all.token.from != "" {
		return
	}
	for name, file := range map[string]string{node.ClusterKeyFile: "cluster.key", node.AdminTokenFile: "admin.tokens"} {
		path := filepath.Join(dir, file)
		if all.text(name) != "" || name == node.ClusterKeyFile && all.key != "" {
			continue
		}
		if _, err := os.Stat(path); err == nil {
			all.given[name] = given{path, envCredentials}
		}
	}
}

// settleToken lets the former secret come from the strongest source that has it in
// either form. Beside a file of tokens, the variables are for the commands that call
// a node.
func (all *settings) settleToken(weakestFirst []source) error {
	token, tokenFile := node.Former[0], node.Former[1]
	for i, src := range weakestFirst {
		value, isToken := src.values[token.Name]
		path, isFile := src.values[tokenFile.Name]
		switch environ := i == 1; {
		case environ && all.text(node.AdminTokenFile) != "":
		case isToken && isFile:
			return cli.Usagef("%s and %s: give only one of them", src.name(token), src.name(tokenFile))
		case isToken:
			all.token, all.tokenIsFile = given{value, src.name(token)}, false
		case isFile:
			all.token, all.tokenIsFile = given{path, src.name(tokenFile)}, true
		}
	}
	return nil
}

// warnOfFormer names the successors of the former secret.
func (all *settings) warnOfFormer(cfg node.Config) {
	if all.token.from == "" {
		return
	}
	cfg.Logger.Warn("this setting is of an earlier release: give the nodes' secret by --"+node.ClusterKeyFile+" (`tollgate keygen` makes one), and the tokens of the admin API by --"+
		node.AdminTokenFile+" (lines of ROLE NAME TOKEN). Until then its value is what they lack", "setting", all.token.from)
}

// settleKey lets the cluster's key come from the strongest source that has it:
// a flag before the variables, of which one may be set, before the file.
func (all *settings) settleKey(env map[string]string, weakestFirst []source) error {
	key := env[envClusterKey]
	if key == "" {
		return nil
	}
	file, _ := node.SettingNamed(node.ClusterKeyFile)
	environ, flags := weakestFirst[1], weakestFirst[2]
	if _, ok := flags.values[file.Name]; ok {
		return nil
	}
	if _, ok := environ.values[file.Name]; ok {
		return cli.Usagef("%s and %s: set only one of them", envClusterKey, environ.name(file))
	}
	all.key = key
	delete(all.given, file.Name)
	return nil
}

// config turns settings into what a node is made from. It reads the file of the
// cluster's key, so that only the key goes on.
func (all *settings) config() (node.Config, error) {
	var cfg node.Config
	for _, s := range node.Settings {
		s.Put(&cfg, all.given[s.Name].value)
	}
	var err error
	if all.key != "" {
		cfg.ClusterKey, err = checkClusterKey(envClusterKey, all.key)
	} else if file := all.text(node.ClusterKeyFile); file != "" {
		cfg.ClusterKey, err = readClusterKey("--"+node.ClusterKeyFile, file)
	}
	if err != nil || all.token.from == "" {
		return cfg, err
	}
	if text := all.token.value.(string); all.tokenIsFile {
		cfg.Token, err = readFormerSecret(all.token.from, text)
	} else {
		cfg.Token, err = checkSecret(all.token.from, text)
	}
	return cfg, err
}

// source is one place that settings come from.
type source struct {
	// name says how a person there spells a setting.
	name   func(node.Setting) string
	values map[string]any
}

func fromFlags(flags *pflag.FlagSet) source {
	values := map[string]any{}
	flags.Visit(func(f *pflag.Flag) {
		if v, ok := f.Value.(*flagValue); ok {
			values[f.Name] = v.value
		}
	})
	return source{func(s node.Setting) string { return "--" + s.Name }, values}
}

// fromEnv reads the settings' variables. An empty one is as good as none.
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
	return source{node.Setting.Env, values}, errors.Join(errs...)
}

// configFile is the file to read, "" for none.
func configFile(flags *pflag.FlagSet, env map[string]string) string {
	if f := flags.Lookup(flagConfig); f != nil && f.Changed {
		return f.Value.String()
	}
	return strings.TrimSpace(env[node.EnvPrefix+"CONFIG"])
}

// maxConfigBytes bounds a configuration file: a bigger one is the wrong file.
const maxConfigBytes = 1 << 20

// fromFile reads a YAML file of settings. A key that is none is refused: a
// misspelt setting must not quietly keep its default.
func fromFile(path string) (source, error) {
	src := source{func(s node.Setting) string { return s.Name + " in " + path }, map[string]any{}}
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
	bad := func(where *yaml.Node, format string, args ...any) {
		errs = append(errs, fmt.Errorf("%s:%d: %s", path, where.Line, fmt.Sprintf(format, args...)))
	}
	for i := 0; i+1 < len(root.Content); i += 2 {
		key, at := root.Content[i], root.Content[i+1]
		s, known := node.SettingNamed(key.Value)
		if !known {
			bad(key, "unknown setting %q%s", key.Value, didYouMean(key.Value))
			continue
		}
		if _, twice := src.values[s.Name]; twice {
			bad(key, "%s is given twice", s.Name)
			continue
		}
		value, err := fromYAML(s, at)
		if err != nil {
			bad(at, "%s %v", s.Name, err)
			continue
		}
		src.values[s.Name] = value
	}
	return src, errors.Join(errs...)
}

// readYAML is the mapping at the root of a file, nil if the file is empty.
func readYAML(path string) (*yaml.Node, error) {
	raw, err := node.ReadTextFile(path, maxConfigBytes)
	if err != nil {
		return nil, err
	}
	if !utf8.Valid(raw) {
		return nil, fmt.Errorf("%s: is not UTF-8: save it as UTF-8", path)
	}
	dec := yaml.NewDecoder(bytes.NewReader(raw))
	var doc, second yaml.Node
	if err := dec.Decode(&doc); errors.Is(err, io.EOF) {
		return nil, nil
	} else if err != nil {
		if before, _, found := bytes.Cut(raw, []byte("\u00a0")); found {
			return nil, fmt.Errorf("%s:%d: has a no-break space, as web pages and word processors write it: put an ordinary space there", path, 1+bytes.Count(before, []byte("\n")))
		}
		return nil, fmt.Errorf("%s: is not YAML: %s", path, strings.TrimPrefix(err.Error(), "yaml: "))
	}
	if err := dec.Decode(&second); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: must be one YAML document", path)
	}
	root := doc.Content[0]
	if root.Kind == yaml.ScalarNode && root.Tag == "!!null" {
		return nil, nil
	}
	if root.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("%s: must be lines of \"setting: value\", such as \"id: n1\"", path)
	}
	return root, nil
}

// fromYAML reads the setting from a node of a file. Where text is wanted a
// number will do: it stands there as it was written.
func fromYAML(s node.Setting, at *yaml.Node) (any, error) {
	if at.Kind == yaml.AliasNode {
		at = at.Alias
	}
	if at.Kind == yaml.SequenceNode && s.Kind.IsList() {
		return listFromYAML(at)
	}
	if at.Kind != yaml.ScalarNode {
		return nil, fmt.Errorf("must be %s, is %s", nounFor(s), nounOf(at))
	}
	switch at.Tag {
	case "!!null":
		return nil, errors.New("has no value; leave the line out, or give one")
	case "!!bool":
		if s.Kind != node.Toggle {
			return nil, fmt.Errorf("must be %s, is true or false; put it in quotes if it is meant", nounFor(s))
		}
	default:
		if s.Kind == node.Toggle {
			return nil, fmt.Errorf("must be true or false, is %q", at.Value)
		}
	}
	return s.Parse(at.Value)
}

func listFromYAML(at *yaml.Node) (any, error) {
	list := make([]string, len(at.Content))
	for i, item := range at.Content {
		if item.Kind != yaml.ScalarNode || item.Tag != "!!str" || item.Value == "" {
			return nil, fmt.Errorf("must be a list of texts; item %d is none", i+1)
		}
		list[i] = item.Value
	}
	return list, nil
}

// nounFor is what the setting wants, in words.
func nounFor(s node.Setting) string {
	switch s.Kind {
	case node.Toggle:
		return "true or false"
	case node.Duration:
		return "a duration such as 2s"
	case node.Number:
		return "a whole number"
	case node.Ratio:
		return "a number from 0 to 1"
	case node.Bytes:
		return "a size such as 10MiB"
	}
	if s.Kind.IsList() {
		return "a list"
	}
	return "a text"
}

func nounOf(node *yaml.Node) string {
	if node.Kind == yaml.SequenceNode {
		return "a list"
	}
	return "a group of settings"
}

// didYouMean names the setting that a key is nearest to, or all of them.
func didYouMean(key string) string {
	if near := spelling.Nearest(key, node.SettingNames()); near != "" {
		return fmt.Sprintf("; did you mean %q?", near)
	}
	return "; known are " + strings.Join(node.SettingNames(), ", ")
}

// clientVariables are the environment variables that are none of a node's
// settings.
var clientVariables = []string{envAdminURL, envToken, envTokenFile, cli.EnvSecretKey, cli.EnvSecretKeyFile, envContainer}

// serviceVariable matches what Kubernetes tells the containers of a pod of a
// service that is called tollgate, or tollgate- and something.
var serviceVariable = regexp.MustCompile(`^TOLLGATE_([A-Z0-9_]+_)?(SERVICE_(HOST|PORT)(_[A-Z0-9_]+)?|PORT(_[0-9]+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$`)

// nodeVariables are the environment variables that a node reads.
func nodeVariables() []string {
	names := []string{node.EnvPrefix + strings.ToUpper(flagConfig), envClusterKey}
	for _, s := range node.Settings {
		names = append(names, s.Env())
	}
	return names
}

// unknownVariables are the variables that look like settings and are none.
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

// warnOfEnvironment names what stands in the environment and does nothing
// there: a misspelt setting must not quietly keep its default.
func (a *app) warnOfEnvironment(cfg node.Config) {
	for _, name := range unknownVariables(a.Env) {
		cfg.Logger.Warn("nothing reads this environment variable", "variable", name, "didYouMean", cli.Closest(name, append(nodeVariables(), clientVariables...)))
	}
}
