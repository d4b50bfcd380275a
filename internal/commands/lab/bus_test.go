package lab

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

func TestOpenBus_IsOnlyForServersThatNeedIt(t *testing.T) {
	script, err := os.ReadFile("../../../deploy/redis/node.sh")
	if err != nil {
		t.Fatal(err)
	}
	function := regexp.MustCompile(`(?s)protects_bus\(\) {.*?\n}\n`).Find(script)
	for version, want := range map[string]bool{
		"Redis server v=7.0.15": false, "Redis server v=8.2.1": false, "Redis server v=8.10.2": false,
		"Redis server v=8.12.0": true, "Redis server v=9.0.0": true, "Redis server v=255.255.255": true,
		"Valkey server v=9.0.1": false,
	} {
		program := filepath.Join(t.TempDir(), "redis-server")
		if err := os.WriteFile(program, []byte("#!/bin/sh\necho "+version+" sha=00000000:0 malloc=jemalloc-5.3.0"), 0o700); err != nil {
			t.Fatal(err)
		}
		shell := exec.CommandContext(t.Context(), "sh", "-c", string(function)+"protects_bus")
		shell.Env = []string{"PATH=" + filepath.Dir(program) + ":" + os.Getenv("PATH")}
		if inLab, inCompose := openBusLines(program) != nil, shell.Run() == nil; inLab != want || inCompose != want {
			t.Errorf("%s gets the option: %t in the lab and %t from node.sh, want %t", version, inLab, inCompose, want)
		}
	}
}
