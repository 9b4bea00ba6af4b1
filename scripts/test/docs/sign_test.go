package docs

import (
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/needs"
)

const secretKey = "a sécret key"

// signing returns an API that responds with 200 to requests with a valid signature or token.
func signing(name, auth string) string {
	return `{"apis":{"` + name + `":{"backend":"http://127.0.0.1:1","respond":{"status":200},"auth":{"` + name + `":` + auth + `}}}}`
}

// awkward lists paths and queries that libraries tend to normalize.
var awkward = []string{
	"/items?page=2",
	"/caf%C3%A9/%ed%95%9c%20a%2Bb+c;x=1!(*)'~%7E,@:$&?q=a%20b&r=%2F&s=a+b&t=%7e~&u=%5B1%5D&v='&w=",
}

// language describes how to run a single-file program in one language.
type language struct {
	// needs lists the tools that can run or build it. The first one installed is used.
	needs []string
	// lines holds the command for each tool, with $file for the program's path and $python for a Python with
	// the requests package.
	lines []string
}

// programs maps the files in docs/examples to their runtimes. Each directory is named after the API that its
// programs call.
var programs = map[string]language{
	"hmac/sign.sh":          {[]string{"openssl"}, []string{`bash $file "$1"`}},
	"hmac/sign.py":          {[]string{"python3"}, []string{`python3 $file "$1"`}},
	"hmac/sign_requests.py": {[]string{"python3"}, []string{`$python $file "$1"`}},
	"jwt/hs256.py":          {[]string{"python3"}, []string{`python3 $file "$1"`}},
	"hmac/sign.js":          {[]string{"node"}, []string{`node $file "$1"`}},
	"hmac/Sign.java":        {[]string{"javac"}, []string{`[ -e Sign.class ] || javac $file; java Sign "$1"`}},
	"hmac/sign.go":          {[]string{"go"}, []string{`go run $file "$1"`}},
	"hmac/Sign.cs": {[]string{"dotnet", "mcs"}, []string{
		`mkdir -p app && cp $file app/ && cd app && { [ -e app.csproj ] || dotnet new console && rm -f Program.cs; } >/dev/null &&
			dotnet build -o out >/dev/null && dotnet out/app.dll "$1"`,
		`mcs -nologo -r:System.Net.Http.dll -out:sign.exe $file && mono sign.exe "$1"`}},
}

// TestSign checks that a node accepts the signatures of each program in docs/examples, whatever its library
// does to the URL, and rejects them with a different key.
func TestSign(t *testing.T) {
	c := nodetest.Start(t, 1)
	c.Deploy(signing("hmac", `{"secretKey":"`+secretKey+`","singleUse":true}`))
	c.Deploy(signing("jwt", `{"secretKey":"`+secretKey+`","issuer":"me"}`))
	files, err := fs.Glob(os.DirFS(filepath.Join(root, "docs/examples")), "*/*")
	files = slices.DeleteFunc(files, func(name string) bool { return name == signUpExample })
	if want := slices.Sorted(maps.Keys(programs)); err != nil || !slices.Equal(files, want) {
		t.Fatalf("docs/examples has the programs %v, want %v (%v)", files, want, err)
	}
	for _, name := range files {
		t.Run(path.Base(name), func(t *testing.T) {
			line := programs[name].line(t, path.Base(name))
			domain := "http://" + c.Nodes[0].ProxyAddr() + "/" + path.Dir(name)
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, path.Base(name)), []byte(readPage(t, "docs/examples/"+name)), 0o600); err != nil {
				t.Fatal(err)
			}
			for _, target := range awkward {
				if got := call(t, dir, line, secretKey, domain+target); got != "200" {
					t.Errorf("%s: %s", target, got)
				}
			}
			for range 3 { // identical requests within a second must be distinguishable
				if got := call(t, dir, line, secretKey, domain+awkward[0]); got != "200" {
					t.Errorf("once more: %s", got)
				}
			}
			if got := call(t, dir, line, "another", domain+awkward[0]); got != "401" {
				t.Errorf("with another key: %s", got)
			}
		})
	}
}

// line returns the command that runs a program, and reports a missing language runtime.
func (p language) line(t *testing.T, name string) string {
	t.Helper()
	tool := filepath.Base(needs.Tool(t, p.needs...))
	line := strings.ReplaceAll(p.lines[slices.Index(p.needs, tool)], "$file", name)
	if strings.Contains(line, "$python") {
		line = strings.ReplaceAll(line, "$python", pythonWithRequests(t))
	}
	return line
}

// pythonWithRequests returns a Python that has the requests package. The first one in PATH may not see the
// system's packages.
func pythonWithRequests(t *testing.T) string {
	t.Helper()
	for _, python := range []string{"python3", "/usr/bin/python3"} {
		if exec.Command(python, "-c", "import requests").Run() == nil {
			return python
		}
	}
	needs.Missing(t, "python3 with the requests package is not installed")
	return ""
}

// call runs a program and returns what it printed.
func call(t *testing.T, dir, line, key, url string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-c", line, "bash", url)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "SECRET_KEY="+key)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("%v", err)
	}
	return strings.TrimSpace(string(out))
}
