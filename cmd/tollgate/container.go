package main

import (
	"os"
	"strings"

	"github.com/tollgate/tollgate/cmd/tollgate/internal/dev"
	"github.com/tollgate/tollgate/node"
)

// envContainer is set in the image only.
const envContainer = node.EnvPrefix + "CONTAINER"

// mounted is where a container looks for the document of an API.
const mounted = "/api.yaml"

// imageVariables are the environment variables of the image itself, as the Dockerfile has
// them.
var imageVariables = map[string]string{
	envContainer:        "true",
	"TOLLGATE_DATA_DIR": "/data",
	"TOLLGATE_LISTEN":   ":8001",
	"TOLLGATE_ADMIN":    ":9001",
	"TOLLGATE_CLUSTER":  ":7001",
}

// containerCommand is what a container runs without a command: `dev`, unless anybody has
// set a variable of Tollgate. A node that lacks a setting must complain, not show a demo.
func containerCommand(env map[string]string) string {
	for name, value := range env {
		if strings.HasPrefix(name, node.EnvPrefix) && value != imageVariables[name] {
			return "node"
		}
	}
	return "dev"
}

// inContainer changes what `dev` does in a container: clients are outside of it, and only
// the volume takes files.
func inContainer(cfg *dev.Config) {
	cfg.Public = true
	cfg.Program = "docker run --rm tollgate"
	if cfg.DataDir == "" {
		cfg.DataDir = imageVariables["TOLLGATE_DATA_DIR"]
	}
	if _, err := os.Stat(mounted); err == nil && cfg.File == "" {
		cfg.File = mounted
	}
}
