/** Limits and error texts that the readers of configuration files and of manifests share. */
import type { YAMLError } from 'yaml'

/**
 * The maximum number of YAML aliases, which prevents "billion laughs" attacks. It is enough for the largest cluster.
 */
export const ALIASES_MAX = 10_000

/** The YAML errors that are safe to show. Other error messages quote the file, which may contain secrets. */
const QUOTABLE: ReadonlySet<string> = new Set([
  'BAD_INDENT',
  'BLOCK_AS_IMPLICIT_KEY',
  'BLOCK_IN_FLOW',
  'MULTILINE_IMPLICIT_KEY',
  'MISSING_CHAR',
  'TAB_AS_INDENT',
])

export const whyInvalid = ({ code, message }: YAMLError): string =>
  QUOTABLE.has(code) ? ` (${message})` : ''
