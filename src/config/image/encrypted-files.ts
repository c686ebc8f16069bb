/** Keeps secrets in /oem when `disk_encryption` is set, because /oem is encrypted and the OS image is not. */
import { isAbsolute, normalize } from 'node:path'
import type { ConfigIssue } from '../config-error.ts'
import type { MachineReview } from '../machine/machine-config.ts'
import { passwordOf } from '../machine/password.ts'
import { besideFile, readConfigFile } from '../reading/config-files.ts'

export interface NamedFile {
  readonly at: readonly PropertyKey[]
  readonly file: string
}

/** Matches paths that would escape /oem, be read as configuration, or collide with the machine's own files. */
const FORBIDDEN_PATH =
  /^\.|\.ya?ml$|^(encrypted|grubenv|factory-reset|boot-deadline|carried\.json|muster-(cluster|rejoin))(\/|$)/

/** Reads the secret files next to the cloud-config, and returns their contents by relative path. */
export function takeSecretFiles(
  named: readonly NamedFile[],
  { document }: MachineReview,
  errors: ConfigIssue[],
): Map<string, string> {
  const files = new Map<string, string>()
  for (const { at, file } of named) {
    const place = document.place(at)
    if (isAbsolute(file) && at.at(-1) === 'ca_file') continue
    if (isAbsolute(file) || FORBIDDEN_PATH.test(normalize(file))) {
      const message = isAbsolute(file)
        ? 'names a file in the OS image, which is not encrypted'
        : 'cannot have this name in /oem'
      errors.push({
        ...place,
        message,
        hint: 'put the file beside the cloud-config, and write a path such as secrets/s3-keys',
      })
      continue
    }
    const read = readConfigFile(besideFile(document.file, file), false, errors, place)
    if (read !== null) files.set(normalize(file), read.text)
  }
  return files
}

/**
 * Rejects clear-text passwords when `disk_encryption` is set, because login settings are stored unencrypted so that an
 * operator can log in while the disk is locked.
 */
export const plainPasswordErrors = ({
  config: { users = [], chpasswd },
  document,
}: MachineReview): ConfigIssue[] =>
  [
    ...users.flatMap((user) =>
      passwordOf(user)?.plain_text_passwd === undefined ? [] : [['users', user.name]],
    ),
    ...(chpasswd?.users ?? []).flatMap(({ name, type }) => (type === 'text' ? [['chpasswd', name]] : [])),
  ].map(([key = '', name]) => ({
    ...document.place([key]),
    message: `has the password of ${name} in clear text, where \`disk_encryption\` cannot protect it`,
    hint: 'write its hash instead, which `openssl passwd -6` makes',
  }))
