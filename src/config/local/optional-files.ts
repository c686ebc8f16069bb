/**
 * Tracks the files without which a cluster member can still start, such as a registry's password. The daemon rereads
 * them, so that a restored file takes effect without a restart. New machines and `muster config check` require them.
 */

import type { HostProblem } from '../../core/base/problem.ts'
import type { RereadableValue } from '../../host/base/files/read.ts'
import { type ConfigIssue, formatLocation } from '../config-error.ts'
import type { SectionInputs } from '../merging/merged-config.ts'

export interface FileInputs extends SectionInputs {
  readonly optionalFiles: OptionalFiles
  /** Whether the configuration is meant for other machines. */
  readonly isForOtherMachines: boolean
}

export type FileFindings = Pick<SectionInputs, 'errors' | 'warnings'>

interface TrackedFile {
  readonly purpose: string
  findings: FileFindings
  read(): FileFindings
}

const describeError = (error: ConfigIssue): string =>
  error.key === null ? `${formatLocation(error)} ${error.message}` : error.message

export class OptionalFiles {
  readonly #files: TrackedFile[] = []

  /**
   * Reads a file now, and at each `reread`. If the file becomes unusable, its last valid value is kept.
   * @param purpose completes the phrase "muster needs the file"
   */
  add<T>(purpose: string, parse: (findings: FileFindings) => T | null): RereadableValue<T> {
    const value: { current: T | null } = { current: null }

    const read = (): FileFindings => {
      const findings: FileFindings = { errors: [], warnings: [] }
      value.current = parse(findings) ?? value.current
      return findings
    }

    this.#files.push({ purpose, findings: read(), read })

    const reread = (): string | null => {
      const { errors, warnings } = read()
      return errors.map(describeError)[0] ?? warnings[0]?.message ?? null
    }

    return Object.assign(value, { reread })
  }

  get isEmpty(): boolean {
    return this.#files.length === 0
  }

  reread(): void {
    for (const file of this.#files) file.findings = file.read()
  }

  errors(): ConfigIssue[] {
    return this.#files.flatMap(({ findings }) => findings.errors)
  }

  warnings(): HostProblem[] {
    return this.#files.flatMap(({ findings }) => findings.warnings)
  }

  /** Describes all unusable files in one problem, so that they cause one alert. */
  unusableFilesProblem(): HostProblem | null {
    const messages = this.#files.flatMap(({ purpose, findings }) =>
      findings.errors.map((error) => `${describeError(error)}, and muster needs the file ${purpose}`),
    )
    if (messages.length === 0) return null

    return {
      code: 'config.file-unusable',
      message: messages.join('; '),
      hint: 'restore the file, and muster uses it without a restart. `muster config check` shows the setting that names the file. Files in /run and /tmp do not survive a reboot',
    }
  }

  problems(): HostProblem[] {
    const unusable = this.unusableFilesProblem()
    return unusable === null ? this.warnings() : [unusable, ...this.warnings()]
  }
}
