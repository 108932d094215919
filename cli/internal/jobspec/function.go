package jobspec

// The environment variables of a Python function's task. See docs/internals/functions.md.
const (
	// FunctionVariable says how many calls the task gets at once.
	FunctionVariable = "JOULE_FUNCTION_CONCURRENCY"
	// FunctionFactsVariable has what the library must know of a spawned or deployed function. Only the library reads it.
	FunctionFactsVariable = "JOULE_FUNCTION"
	// FunctionPathVariable is the secret path at which an app takes the library's calls.
	FunctionPathVariable = "JOULE_FUNCTION_PATH"
	// FunctionSignerVariable has the public key by which a map's worker knows its customer's pickles.
	FunctionSignerVariable = "JOULE_FUNCTION_SIGNER"
	// FunctionSecondsVariable is the time limit of an app's calls.
	FunctionSecondsVariable = "JOULE_FUNCTION_SECONDS"
)
