/** An error in the arguments of the `gramme` tool. The tool exits with 2 for it, and with 1 for any other error. */
export class UsageError extends Error {}
