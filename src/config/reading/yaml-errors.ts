/** Explains YAML syntax errors without quoting the file. */
import type { YAMLError } from 'yaml'

/** The YAML errors that are safe to show. Other error messages quote the file, which may contain secrets. */
const QUOTABLE_ERROR_CODES: ReadonlySet<string> = new Set([
  'BAD_INDENT',
  'BLOCK_AS_IMPLICIT_KEY',
  'BLOCK_IN_FLOW',
  'MULTILINE_IMPLICIT_KEY',
  'MISSING_CHAR',
  'TAB_AS_INDENT',
])

export const yamlErrorDetail = ({ code, message }: YAMLError): string =>
  QUOTABLE_ERROR_CODES.has(code) ? ` (${message})` : ''
