/** Detects user data that needs preprocessing by cloud-init, such as MIME messages and Jinja templates. */
import type { HostProblem } from '../../core/base/problem.ts'
import { type ConfigIssue, formatLocation } from '../config-error.ts'
import type { ConfigDocument } from './document.ts'
import { SEPARATE_FILE_HINT } from './user-data-forms.ts'

export function templateWarnings(document: ConfigDocument): HostProblem[] {
  if (!document.isTemplate) return []
  return findPlaceholderPaths(document.block('muster', []), ['muster']).map((path) => ({
    code: 'config.template',
    message: `${formatLocation(document.locationOf(path))}: this value contains a Jinja template placeholder, which muster does not render`,
    hint: `use a literal value, or ${SEPARATE_FILE_HINT}`,
  }))
}

function findPlaceholderPaths(value: unknown, path: readonly string[]): (readonly string[])[] {
  if (typeof value === 'string') return /\{[{%]/.test(value) ? [path] : []
  if (typeof value !== 'object' || value === null) return []
  return Object.entries(value).flatMap(([key, child]) => findPlaceholderPaths(child, [...path, key]))
}

/** Reports a muster configuration that is embedded in `write_files` (cloud-init) or `stages` (Kairos). */
export function embeddedConfigError(document: ConfigDocument): ConfigIssue | null {
  const key = ['write_files', 'stages'].find((candidate) =>
    /\/etc\/muster\/|muster:/.test(JSON.stringify(document.block(candidate, []) ?? '')),
  )
  if (key === undefined) return null
  return {
    ...document.locationOf([key]),
    message: 'this key embeds a muster configuration file, but muster cannot read embedded files',
    hint: 'save the embedded content as a separate file, and specify that file. Alternatively, move the `muster:` block to the top level',
  }
}
