#!/bin/sh
# Prints a directory for PYTHONPATH with the packages of test/sdk/NAME.txt, which it installs on first use.
#
# The file pins every package, also the indirect ones, so nothing is resolved. The packages are kept in .cache/sdk/NAME at
# the root of the checkout, and are installed again when the file or the version of Python changes.
set -eu

fail() {
	echo "sdk.sh: $*" >&2
	exit 1
}

[ $# -eq 1 ] || fail "usage: sdk.sh NAME, for the packages of test/sdk/NAME.txt"
root=$(cd "$(dirname "$0")/.." && pwd)
pins=$root/test/sdk/$1.txt
target=$root/.cache/sdk/$1
[ -f "$pins" ] || fail "$pins does not exist"
command -v python3 >/dev/null || fail "needs python3 (Debian: apt-get install python3 python3-pip)"

# Whoever comes second waits here, and then finds the packages installed.
mkdir -p "$root/.cache/sdk"
exec 9>"$target.lock"
flock 9

wanted=$(python3 --version && cat "$pins")
if [ "$wanted" != "$(cat "$target/.installed" 2>/dev/null)" ]; then
	if ! python3 -m pip --version >/dev/null 2>&1; then
		# Debian splits pip off, and forbids ensurepip.
		{ [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null; } ||
			fail "python3 has no pip (Debian: apt-get install python3-pip)"
		echo "sdk.sh: installing python3-pip" >&2
		flock "$root/.cache/sdk/.apt.lock" \
			sh -c 'apt-get -q update && apt-get -q install -y --no-install-recommends python3-pip' >&2 ||
			fail "could not install python3-pip"
	fi
	echo "sdk.sh: installing the packages of test/sdk/$1.txt (once)" >&2
	rm -rf "$target"
	# --target needs no virtual environment, which Debian's Python may be unable to make. Python compiles what it imports.
	PIP_ROOT_USER_ACTION=ignore python3 -m pip --disable-pip-version-check install --quiet --no-deps --no-compile \
		--only-binary :all: --target "$target" --requirement "$pins" >&2 ||
		fail "the package index lacks a package of $pins for $(python3 --version) on $(uname -sm), or cannot be reached"
	printf '%s\n' "$wanted" >"$target/.installed"
fi
echo "$target"
