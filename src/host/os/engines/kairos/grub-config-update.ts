/**
 * Replaces the installed grub.cfg with a newer version, once that version has booted this machine:
 *
 *     schedule   Write the new file to a separate folder, and prepend a script to grub.cfg that runs the new file once.
 *     (GRUB)     Record that the trial has started, and run the new file. All later boots use the old configuration.
 *     accept     The new file has booted the active slot, so rename it to grub.cfg.
 *
 * A failed or interrupted trial is repeated after the next upgrade. There is only one attempt, because the trial often
 * coincides with the first boot of a new OS image, whose second attempt must use the proven configuration.
 */
import { createHash } from 'node:crypto'
import { join } from 'node:path'
import { CONFIG_TRIAL_ARGUMENT } from './booted-slot.ts'
import { formatEnvBlock, type GrubEnv, parseEnvBlock } from './grub-env.ts'
import type { SlotDisk } from './slot-disk.ts'

/** The SHA-256 of each released config/grub.cfg. Any other file is edited, foreign or newer, and is never replaced. */
const RELEASED_CONFIG_HASHES: ReadonlySet<string> = new Set([
  '47ff1b260f3f4f1ad3b127f56edadbfdddc2619cbe5ed308444ee7d0f14611f6', // 0.1.0
  '2d2965f1214f40ca0e96da68b21bc451e975ce4e299cfaf59cec4c33a6c405f0', // 0.2.0 and 0.3.0
  'ceadd9fa4733f549421ccc9c760519834294d5112bba0f1beee5ac35f7c3dcf6', // 0.4.0 to 0.6.0
  '8a0b71aa4faf0fee2775f2ec96c5ae5b82403839bfc6b037c305aa3f4b29c0b5', // 0.7.0
  '65fa18fce59bc1f45c645a5f0c842eda938100b232c41966e7a52c9f34cd5b16', // 0.8.0
  'df90ae4d9a183a852beef709f922ce9576196a1e0a71d4f79ab3f8ecb51b81a2', // 0.9.0
])

/** The paths on the partition COS_STATE. */
const INSTALLED_PATH = '/grub.cfg'
const CANDIDATE_PATH = '/muster/grub/new.cfg'
const RUNNER_PATH = '/muster/grub/trial.cfg'
const TEMPORARY_PATH = '/muster/grub/temporary.cfg'
const TRIAL_ENV_PATH = '/muster/grub/env'

/** The script before the old configuration. Installed disks contain this exact text, so it must not change. */
const PREAMBLE = `# muster tries a new version of this file once. If that boot fails, the configuration below stays in use.
search --no-floppy --set=state --label COS_STATE
load_env --file ($state)${TRIAL_ENV_PATH} trial
if [ "$trial" = scheduled ]; then
  set trial=started
  if save_env --file ($state)${TRIAL_ENV_PATH} trial; then
    export state
    configfile ($state)${RUNNER_PATH}
  fi
fi

`

/** Runs the new file. If that file has no menu entry that boots, the machine reboots instead of waiting for a person. */
const RUNNER_SCRIPT = `menuentry "reboot with the previous boot configuration" { reboot; }
set fallback=0
set timeout=0
set muster_config_argument=${CONFIG_TRIAL_ARGUMENT}
source ($state)${CANDIDATE_PATH}
`

export class GrubConfigUpdate {
  readonly #disk: SlotDisk
  readonly #stateMountPoint: string

  /** @param state the mount point of COS_STATE */
  constructor(disk: SlotDisk, state: string) {
    this.#disk = disk
    this.#stateMountPoint = state
  }

  /**
   * Schedules a trial of `config` for the next boot, and returns whether it did.
   * @param image the digest of the confirmed OS image, for which the trial is scheduled only once
   */
  async schedule(config: string, image: string): Promise<boolean> {
    const installedConfig = await this.#readManagedConfig()
    if (installedConfig === null || installedConfig === config) return false
    if ((await this.#readTrial()).get('image') === image) return false

    await this.#disk.writable(async () => {
      // Cancel an earlier trial first, so that its result cannot count for the new file.
      await this.#writeTrial({})
      await this.#write(CANDIDATE_PATH, config)
      await this.#write(RUNNER_PATH, RUNNER_SCRIPT)

      // GRUB does not replay the journal, so the file must be completely on the disk before it gets its final name.
      await this.#write(TEMPORARY_PATH, PREAMBLE + installedConfig)
      await this.#disk.move(this.#resolve(TEMPORARY_PATH), this.#resolve(INSTALLED_PATH))
      await this.#writeTrial({ trial: 'scheduled', image })
    })
    return true
  }

  /** Makes the new file permanent. Call this only in a successful boot that used the new file. */
  async accept(): Promise<void> {
    if ((await this.#readTrial()).get('trial') !== 'started') return
    if ((await this.#disk.size(this.#resolve(CANDIDATE_PATH))) === null) return
    if ((await this.#readManagedConfig()) === null) return

    await this.#disk.writable(() =>
      this.#disk.move(this.#resolve(CANDIDATE_PATH), this.#resolve(INSTALLED_PATH)),
    )
  }

  /** Returns the installed configuration without the preamble, or null unless it is muster's own, unedited file. */
  async #readManagedConfig(): Promise<string | null> {
    const text = (await this.#read(INSTALLED_PATH)).toString()
    const config = text.startsWith(PREAMBLE) ? text.slice(PREAMBLE.length) : text
    return RELEASED_CONFIG_HASHES.has(createHash('sha256').update(config).digest('hex')) ? config : null
  }

  async #readTrial(): Promise<GrubEnv> {
    return parseEnvBlock(await this.#read(TRIAL_ENV_PATH))
  }

  #writeTrial(variables: Readonly<Record<string, string>>): Promise<void> {
    return this.#disk.write(this.#resolve(TRIAL_ENV_PATH), formatEnvBlock(new Map(Object.entries(variables))))
  }

  async #read(path: string): Promise<Buffer> {
    return Buffer.from((await this.#disk.read(this.#resolve(path))) ?? [])
  }

  #write(path: string, text: string): Promise<void> {
    return this.#disk.write(this.#resolve(path), Buffer.from(text))
  }

  #resolve(path: string): string {
    return join(this.#stateMountPoint, path)
  }
}
