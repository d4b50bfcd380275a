//go:build wide

package steady

import "testing"

func TestSteady_AllRows(t *testing.T) { play(t, func(string) bool { return true }) }
