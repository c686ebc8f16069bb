/** Provides the options, disk creation and output that `muster image build` and `muster image make` share. */

import { basename, dirname, resolve } from 'node:path'
import type { Command } from 'commander'
import { formatIssueLine } from '../../config/config-error.ts'
import type { readDiskConfig } from '../../config/image/disk-config.ts'
import { SYSTEM_ARCHITECTURES, type SystemArchitecture } from '../../config/image/system-recipe.ts'
import { MANIFEST_BYTES_MAX } from '../../config/manifest/read-manifest.ts'
import type { NodeConfig } from '../../config.ts'
import { shellQuotedIfNeeded } from '../../core/base/shell-quoted.ts'
import { encryptionFiles } from '../../host/os/encrypted-layout/paths.ts'
import { type BuiltDisk, makeDisk } from '../../tools/disk-images/make.ts'
import type { SourceOptions } from '../../tools/disk-images/system-source.ts'
import { CPU_ARCHITECTURES } from '../../tools/system/architectures.ts'
import { type Context, type JsonOption, withJson } from '../framework/context.ts'
import { EXIT, UsageError } from '../framework/errors.ts'
import { chownToUser, findInvokingUser } from '../sites/invoking-user.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import { sizeText } from '../terminal/size.ts'

export interface DiskOptions extends JsonOption {
  readonly output?: string
  readonly arch?: string
  readonly slot?: string
  readonly oneMachine?: true
}

export const withDiskOptions = (command: Command, defaultArch: string): Command =>
  withJson(command)
    .option(
      '-o, --output <file>',
      'the file to write (default: named after the network, in the current directory)',
    )
    .option('--arch <arch>', `the machines’ architecture, amd64 or arm64 (default: ${defaultArch})`)
    .option(
      '--slot <size>',
      'space for each version of the operating system, such as 4GB (default: 1.5 times the size of this one)',
    )
    .option('--one-machine', 'allow a token with `--expect 1`, for an image that only one machine will boot')

type DiskConfig = ReturnType<typeof readDiskConfig>

interface DiskSpec extends Pick<SourceOptions, 'customize'> {
  /** The cloud-config text that is written to the image. */
  readonly text: string
  readonly arch: SystemArchitecture | null
  readonly shouldOverwrite: boolean
  /** The public part of the recovery key, if the disk is to be encrypted. */
  readonly recovery?: string | undefined
}

/** One run of a command that creates a disk image. It reports progress, and collects the warnings. */
export class DiskBuild {
  readonly output: string
  /** The architecture from --arch, or null if the option was not given. */
  readonly arch: SystemArchitecture | null
  readonly #disk: DiskConfig
  readonly #context: Context
  readonly #isJson: boolean
  readonly #slotBytes: number | null
  /** The warnings so far, which are collected for the JSON output. */
  readonly #warnings: string[] = []
  #signal: AbortSignal | null = null
  #hasProgress = false

  constructor(disk: DiskConfig, options: DiskOptions, context: Context) {
    this.#disk = disk
    this.#context = context
    this.#isJson = options.json === true
    this.#slotBytes = options.slot === undefined ? null : parseSlotSize(options.slot)
    this.arch = options.arch === undefined ? null : parseArchitecture(options.arch)
    this.output = resolve(options.output ?? `${disk.config.settings.network}.img`)

    for (const { message, hint } of disk.config.warnings) this.warn(`${message}; ${hint}`)
    if (disk.config.backups.s3 !== null && !options.oneMachine) {
      this.warn(
        'every machine with this image gets the credentials of `backups.s3`, including agents; remove the bucket from the image, and run `muster snapshot bucket set` after the installation',
      )
    }
  }

  /** A signal that is aborted when the user presses Ctrl-C. */
  get signal(): AbortSignal {
    this.#signal ??= this.#context.io.stopSignal()
    return this.#signal
  }

  step(text: string): void {
    this.progress('')
    this.#context.printNote(text)
  }

  /** Updates the progress line below the current step. Does nothing if stderr is not a terminal. */
  progress(text: string): void {
    const { stderr } = this.#context.io
    if (stderr.isTTY !== true || (text === '' && !this.#hasProgress)) return
    this.#hasProgress = text !== ''
    stderr.write(
      `\r\x1b[K${text === '' ? '' : sanitizeText(`  ${text}`).slice(0, (stderr.columns || 80) - 1)}`,
    )
  }

  warn(text: string | null): void {
    if (text === null) return
    this.#warnings.push(text)
    this.step(text)
  }

  async makeDisk(
    system: string,
    { text, arch, shouldOverwrite, recovery, customize }: DiskSpec,
  ): Promise<BuiltDisk> {
    const { config, clusterBlocks, otherTopKeys, files, oemFiles, manifests, checkManifests } = this.#disk
    const diskImage = await makeDisk(system, {
      output: this.output,
      overwrite: shouldOverwrite,
      customize,
      arch: arch === null ? null : CPU_ARCHITECTURES[arch].node,
      cloudConfig: text,
      oemFiles: new Map([...oemFiles, ...(recovery === undefined ? [] : encryptionFiles(recovery))]),
      checkSystem: async (readSystemFile) => {
        const manifestContents = new Map<string, Uint8Array>()
        for (const path of manifests) {
          manifestContents.set(path, await readSystemFile(path, MANIFEST_BYTES_MAX + 1))
        }
        for (const { message, hint } of checkManifests(manifestContents)) this.warn(`${message}; ${hint}`)
      },
      requirements: {
        binary: findRequiredBinary(config),
        cloudConfig: clusterBlocks,
        otherKeys: otherTopKeys,
        machineErrors: [...this.#disk.machineErrors, ...this.#disk.review.warnings].map(formatIssueLine),
        files,
      },
      slotBytes: this.#slotBytes,
      registries: config.os.registries,
      env: config.origin.proxies.reveal(),
      signal: this.signal,
      onStep: (step) => this.step(step),
      onWarning: (warning) => this.warn(warning),
    })

    // Make the user the owner of the image, so that `muster upgrade` can read it without sudo.
    chownToUser(await findInvokingUser(this.#context.io), this.output)
    return diskImage
  }

  /** Runs the build, then prints the result and the next steps. */
  async runAndReport(build: () => Promise<BuiltDisk>): Promise<void> {
    const { print, printJson, printNote, setExitCode } = this.#context
    const { signal, output } = this
    const diskImage = await build()
      .catch((error: unknown) => {
        if (signal.aborted) return null
        throw error
      })
      .finally(() => this.progress(''))
    if (diskImage === null) {
      printNote('interrupted: no disk image was written')
      return setExitCode(EXIT.failed)
    }

    const { version, digest, bytes } = diskImage
    if (this.#isJson) {
      return printJson({ file: output, system: { version, digest }, bytes, remarks: this.#warnings })
    }

    const { network } = this.#disk.config.settings
    print(
      sanitizeText(
        `${output}: ${version ?? 'the system'} for ${network}, for disks of ${sizeText(bytes)} or more`,
      ),
    )

    this.#warnAboutSecrets()
    this.#printNextSteps()
  }

  /** Tells the user which secrets the disk image contains. */
  #warnAboutSecrets(): void {
    const { printNote } = this.#context
    printNote('The disk image contains the token: anyone who has the file can join the cluster.')
    if (this.#disk.isEncrypted) {
      printNote(
        'Each machine encrypts its disk at its first boot. This file and any USB stick made from it contain all secrets in clear text.',
      )
    } else if (this.#disk.config.manifests.length + this.#disk.manifests.length > 0) {
      printNote(
        'The image’s manifests are in clear text on every machine. Keep Secrets out of these manifests, and apply them later with `muster app apply`.',
      )
    }
    if (this.#containsCredentials()) {
      printNote('All passwords and keys that the cloud-config refers to are copied to every machine.')
    }
  }

  /** Whether the cloud-config has registry passwords, account passwords or private keys. */
  #containsCredentials(): boolean {
    const { config, review } = this.#disk
    if ([...config.os.registries.values()].some(({ passwords }) => passwords?.current != null)) return true

    const cloudConfigText = JSON.stringify(review.rawValues).replaceAll(/lock.passwd|NOPASSWD/g, '')
    return /passw|PRIVATE KEY/i.test(cloudConfigText)
  }

  #printNextSteps(): void {
    const { print } = this.#context
    const { network } = this.#disk.config.settings
    const file = sanitizeText(shellQuotedIfNeeded(shortenPath(this.output)))
    const nextSteps = [
      [`sudo muster image serve ${file}`, 'installs machines over the network'],
      [`sudo muster image stick ${file} /dev/sdX`, 'creates a USB installer'],
      [`muster --cluster ${network} upgrade ${file}`, 'upgrades running machines'],
    ] as const
    const commandWidth = Math.max(...nextSteps.map(([command]) => command.length))
    for (const [command, description] of nextSteps) {
      print(`  ${command.padEnd(commandWidth)}  # ${description}`)
    }
  }
}

const shortenPath = (path: string): string => (dirname(path) === process.cwd() ? `./${basename(path)}` : path)

function parseArchitecture(text: string): SystemArchitecture {
  const architecture = SYSTEM_ARCHITECTURES.find((candidate) => candidate === text)
  if (architecture !== undefined) return architecture
  throw new UsageError(
    `unknown architecture --arch ${JSON.stringify(text)}`,
    `use ${SYSTEM_ARCHITECTURES.join(' or ')}: x86_64 is amd64, and aarch64 is arm64`,
  )
}

/** Returns the Kubernetes binary that the image must contain, or null if it is downloaded or not needed. */
function findRequiredBinary({ settings, k3s }: NodeConfig): { name: string; path: string | null } | null {
  const { distribution, k3s: kubernetes } = settings.cluster
  if (distribution !== 'k3s' && distribution !== 'k0s') return null
  return (kubernetes?.artefacts.length ?? 0) > 0 ? null : { name: distribution, path: k3s.bin }
}

const BYTES_PER_UNIT: Readonly<Record<string, number>> = {
  M: 1e6,
  G: 1e9,
  T: 1e12,
  MI: 1024 ** 2,
  GI: 1024 ** 3,
  TI: 1024 ** 4,
}

function parseSlotSize(text: string): number {
  const [, count = '', unit = ''] = /^(\d+(?:\.\d+)?) ?([MGT]i?)B?$/i.exec(text) ?? []
  const factor = BYTES_PER_UNIT[unit.toUpperCase()]
  if (factor !== undefined) return Number(count) * factor
  throw new UsageError(
    `--slot ${JSON.stringify(text)} is not a size`,
    'specify a number with a unit, such as 4GB or 4GiB',
  )
}
