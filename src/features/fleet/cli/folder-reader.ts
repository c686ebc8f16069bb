/** Reads the files that fleet.yaml names. Sites share most files, so each is read, packaged or downloaded only once. */
import { existsSync } from 'node:fs'
import { dirname, isAbsolute, join } from 'node:path'
import type { Context } from '../../../cli/framework/context.ts'
import { ConfigError } from '../../../config/config-error.ts'
import type { KeyPath } from '../../../config/reading/written-yaml.ts'
import { HintedError } from '../../../core/base/hinted-error.ts'
import type { FleetFile } from './fleet-file.ts'

export class FolderReader {
  readonly file: FleetFile
  /** The values that were decrypted from fleet.yaml. */
  readonly secrets: readonly string[]
  readonly context: Context
  readonly directory: string
  readonly #results = new Map<string, unknown>()

  constructor(file: FleetFile, secrets: readonly string[], context: Context) {
    this.file = file
    this.secrets = secrets
    this.context = context
    this.directory = dirname(file.document.file)
  }

  /** Resolves the path that the key at `keyPath` names, and throws if the file does not exist. */
  resolvePath(keyPath: KeyPath, providedPath: string): string {
    const path = isAbsolute(providedPath) ? providedPath : join(this.directory, providedPath)
    if (existsSync(path)) return path
    throw this.configError(keyPath, `${path} does not exist`, 'write the path relative to fleet.yaml')
  }

  cached<T>(input: unknown, read: () => T): T {
    const key = JSON.stringify(input)
    if (!this.#results.has(key)) this.#results.set(key, read())
    return this.#results.get(key) as T
  }

  /** Calls `read` once for each input of a key, and adds the key's line to its error. */
  async load<T>(keyPath: KeyPath, input: unknown, read: () => T | Promise<T>): Promise<T> {
    try {
      return await this.cached([keyPath.at(-1), input], read)
    } catch (error) {
      throw error instanceof HintedError ? this.configError(keyPath, error.message, error.hint) : error
    }
  }

  configError(keyPath: KeyPath, message: string, hint: string): ConfigError {
    const location = this.file.document.locationOf(keyPath)
    return new ConfigError([{ ...location, message: withKeyNames(message), hint: withKeyNames(hint) }])
  }
}

/** Matches a whole suggested command, or a flag of a single-site command that is a key in fleet.yaml, with its value. */
const COMMAND_OR_FLAG = /`(?:muster|helm|kubectl) [^`]*`|`?--(namespace|signature)\b( [a-z0-9-]+(?=`|$))?`?/g

/** Adapts a message that is shared with `muster app apply` or `muster upgrade`. */
export const withKeyNames = (text: string): string =>
  text.replace(COMMAND_OR_FLAG, (match, key?: string, value?: string) => {
    if (key === undefined) return match
    return value === undefined ? `\`${key}\`` : `\`${key}:${value}\``
  })
