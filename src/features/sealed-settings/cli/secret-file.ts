/** Reads a secret from a file, a pipe or standard input, so that it never appears in a process's arguments. */
import { createReadStream } from 'node:fs'
import type { Context } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { decrypt } from '../../../config/reading/sops.ts'
import { errorCode } from '../../../core/base/error-text.ts'
import { decodeText } from '../../../host/base/files/text-encoding.ts'

const SECRET_FILE_BYTES_MAX = 256 * 1024

export interface SecretFile {
  /** The file's name for messages. */
  readonly label: string
  readonly text: string
  readonly wasEncrypted: boolean
}

/**
 * @param file a path, or `-` for standard input. A SOPS file is decrypted with the user's keys.
 * @param contentName names the content in errors. A missing file's path is not shown, because it may be the secret.
 */
export async function readSecretFile(
  file: string,
  contentName: string,
  { io }: Context,
): Promise<SecretFile> {
  const label = file === '-' ? 'the standard input' : file
  const chunks: Buffer[] = []
  let length = 0
  try {
    for await (const chunk of file === '-' ? io.stdin : createReadStream(file)) {
      chunks.push(Buffer.from(chunk))
      length += chunk.length
      if (length > SECRET_FILE_BYTES_MAX) break
    }
  } catch (error) {
    throw new UsageError(
      `cannot read the file with ${contentName} (${errorCode(error)})`,
      'specify the path of a readable file, or - for standard input. The secret itself cannot be an argument, because other users can see arguments',
    )
  }

  const hint = `specify a text file with ${contentName}`
  if (length > SECRET_FILE_BYTES_MAX) {
    throw new UsageError(`${label} has more than ${SECRET_FILE_BYTES_MAX} bytes`, hint)
  }
  const bytes = Buffer.concat(chunks)
  const content = decrypt(bytes, { env: io.env })
  if ('hint' in content) throw new UsageError(`${label} ${content.message}`, content.hint)

  const { text } = decodeText(content)
  if (text === null) throw new UsageError(`${label} is not a text file`, hint)
  return { label, text, wasEncrypted: content !== bytes }
}
