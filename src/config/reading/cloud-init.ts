/** Detects user data that needs preprocessing by cloud-init, such as MIME messages and Jinja templates. */
import type { HostProblem } from '../../core/base/problem.ts'
import { type ConfigIssue, locationText } from '../config-error.ts'
import type { ConfigDocument } from './document.ts'

type Cause = readonly [message: string, hint: string]

export const isTemplate = (text: string): boolean => /^## *template: *jinja/i.test(text)

const OWN_FILE = 'let cloud-init write muster’s part into /etc/muster/muster.yaml, with write_files'

/** Returns an error if a configuration file is a MIME message or a Jinja template, which only cloud-init can read. */
export function otherForm(text: string): Cause | null {
  if (/^Content-Type: *multipart\//im.test(text.split('\n\n', 1)[0] ?? ''))
    return [
      'is a multipart MIME message, which muster cannot read',
      `name a file with only the part that begins with #cloud-config, or ${OWN_FILE}`,
    ]
  if (isTemplate(text) || /^\s*\{%/m.test(text))
    return ['is a Jinja template, which muster does not fill in', `specify the rendered file, or ${OWN_FILE}`]
  return null
}

export function templateWarnings(document: ConfigDocument): HostProblem[] {
  if (!document.isTemplate) return []
  return placeholders(document.block('muster', []), ['muster']).map((path) => ({
    code: 'config.template',
    severity: 'warning',
    message: `${locationText(document.place(path))}: this value contains a Jinja template placeholder, which muster does not render`,
    hint: `use a literal value, or ${OWN_FILE}`,
  }))
}

function placeholders(value: unknown, path: readonly string[]): (readonly string[])[] {
  if (typeof value === 'string') return /\{[{%]/.test(value) ? [path] : []
  if (typeof value !== 'object' || value === null) return []
  return Object.entries(value).flatMap(([key, inside]) => placeholders(inside, [...path, key]))
}

/** Reports a muster configuration that is embedded in `write_files` (cloud-init) or `stages` (Kairos). */
export function writtenLater(document: ConfigDocument): ConfigIssue | null {
  const key = ['write_files', 'stages'].find((each) =>
    /\/etc\/muster\/|muster:/.test(JSON.stringify(document.block(each, []) ?? '')),
  )
  if (key === undefined) return null
  return {
    ...document.place([key]),
    message: 'this key embeds a muster configuration file, but muster cannot read embedded files',
    hint: 'save the embedded content as a separate file, and specify that file. Alternatively, move the `muster:` block to the top level',
  }
}
