/** Checks the `muster:` block of a cloud-config, which may contain placeholders. */

import { isAbsolute } from 'node:path'
import { readConfig, refuseWeakToken } from '../../config.ts'
import { withSeverity } from '../../core/base/problem.ts'
import { ConfigError, type ConfigIssue } from '../config-error.ts'
import { findFileReferences } from '../image/disk-config.ts'
import type { ConfigFile } from '../reading/config-files.ts'
import { ConfigDocument } from '../reading/document.ts'
import { hasPlaceholder, PLACEHOLDER, STATEMENT_LINE, VALUE_LINE } from './placeholders.ts'

/** Throws the errors in `source.text`, except those on lines with a placeholder. Returns the warnings. */
export function checkMusterBlock(source: ConfigFile): string[] {
  const { file } = source
  const text = source.text
    .replace(STATEMENT_LINE, (lines) => lines.replace(/.+/g, ''))
    .replace(VALUE_LINE, '')
    .replace(PLACEHOLDER, 'x')
  const document = ConfigDocument.parse({ ...source, text }, ['muster'], [])

  const lines = source.text.split('\n')
  const isOnLiteralLine = ({ line }: ConfigIssue): boolean => !hasPlaceholder(lines[(line ?? 0) - 1] ?? '')
  const localFileIssues = document === null ? [] : localFileErrors(document).filter(isOnLiteralLine)
  if (localFileIssues.length > 0) throw new ConfigError(localFileIssues)

  try {
    const texts = new Map([[file, text]])
    const { warnings, settings, token, weakTokenIssue } = readConfig({
      files: [file],
      texts,
      env: {},
      flags: {},
      isForOthers: true,
      inImage: new Map(),
    })
    refuseWeakToken({ token, weakTokenIssue })

    const notes = warnings
      .map(withSeverity)
      .map(({ severity, message, hint }) => `${severity}: ${message}; ${hint}`)
    if (settings.expect === 1 && token.pin === null) {
      notes.push('warning: the token expects one machine, so give this user data to only one machine.')
    }
    return notes
  } catch (error) {
    if (!(error instanceof ConfigError) || document === null) throw error
    if (error.faults.some(isOnLiteralLine)) throw new ConfigError(error.faults.filter(isOnLiteralLine))
    return [
      'warning: the `muster:` block has placeholders, so it was only partly checked; fill them in before you boot a machine',
    ]
  }
}

/** Rejects references to local files, because the machines receive only the user data. */
function localFileErrors(input: ConfigDocument): ConfigIssue[] {
  return findFileReferences(input.block('muster', []), ['muster'], /(^|_)file$|^checksum$/).flatMap(
    ({ keyPath, file }) => {
      const hint = localFileHint(keyPath.at(-1), file)
      return hint === null
        ? []
        : {
            ...input.locationOf(keyPath),
            message:
              'this key refers to a local file that is not included in the user data, so the machines cannot read it',
            hint,
          }
    },
  )
}

function localFileHint(key: PropertyKey | undefined, value: string): string | null {
  if (key === 'token_file') return 'replace token_file with the token itself: `token: muster1…`'
  if (key === 'checksum') {
    return /[0-9a-f]{40}/i.test(value) ? null : 'replace the path with the checksum’s 64 hexadecimal digits'
  }
  return isAbsolute(value) ? null : 'add the file to `write_files`, and write its absolute path here'
}
