# The test scripts source this file.

# missing STEPS REASON reports that the machine lacks what some steps need. In CI, where a skip
# would go unnoticed, it ends the script with an error.
missing() {
	if [[ ${CI:-} ]]; then
		echo "${0##*/}: CI must run $1, but can't: $2" >&2
		exit 1
	fi
	echo "${0##*/}: skipping $1: $2"
}
