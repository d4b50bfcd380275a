package scripts

// What the tests need to run single files of the script.
var (
	Assemble    = assemble
	AppendLimit = appendLimit
)
