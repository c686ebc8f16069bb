/** Reads the machine-local OS upgrade settings under `muster.os:`. */

import { accessSync, constants } from 'node:fs'
import { findNoexecMount } from '../../host/base/files/declared-disks.ts'
import { parseReference, type RegistrySettings } from '../../host/os/images/registry/reference.ts'
import type { HealthSettings, SlotsSettings } from '../../host/os/slot-settings.ts'
import { type ConfigIssue, type ConfigLocation, formatLocation } from '../config-error.ts'
import { readConfigFile, resolveRelativeToFile } from '../reading/config-files.ts'
import type { FileInputs } from './optional-files.ts'
import { readRegistryPasswords } from './registry-password.ts'

export interface OsSettings extends SlotsSettings {
  /** The trusted minisign public keys. If any key is set, unsigned images are rejected. */
  readonly keys: readonly string[]
  readonly health: HealthSettings
  /** How long to wait for the node to drain. 0 disables draining. */
  readonly drainTimeoutMs: number
  /** Whether an upgrade may reboot a server even if that makes the cluster unavailable. */
  readonly acceptDowntime: boolean
  /** Whether muster turns off automatic reboots by other programs, which would bypass the disruption lock. */
  readonly onlyMusterReboots: boolean
  /** Whether a Rollout resource in Kubernetes can start an upgrade. */
  readonly kubernetes: boolean
  /** The settings of each registry, keyed by its host as it appears in a parsed image reference. */
  readonly registries: ReadonlyMap<string, RegistrySettings>
}

const OS_DEFAULTS = {
  slots: 'auto',
  /** Health checks query local services, so a check that takes longer than this is assumed to hang. */
  healthTimeoutMs: 30_000,
  /** The default drain timeout. It leaves time for evicted pods to terminate and for their replacements to start. */
  drainTimeoutMs: 5 * 60_000,
} as const

export function readOsSettings(inputs: FileInputs): OsSettings {
  const { os: configured } = inputs.muster.values
  return {
    ...readSlots(inputs),
    keys: configured?.keys ?? [],
    health: {
      commands: configured?.health ?? [],
      timeoutMs: configured?.health_timeout || OS_DEFAULTS.healthTimeoutMs,
    },
    drainTimeoutMs: configured?.drain_timeout ?? OS_DEFAULTS.drainTimeoutMs,
    acceptDowntime: configured?.accept_downtime ?? false,
    onlyMusterReboots: configured?.only_muster_reboots ?? false,
    kubernetes: configured?.kubernetes ?? true,
    registries: readRegistries(inputs),
  }
}

function readSlots({ muster, errors, optionalFiles }: FileInputs): SlotsSettings {
  const { slots = OS_DEFAULTS.slots, exec = null, talos_node: talosNode = null } = muster.values.os ?? {}
  const settings = { slots, exec, talosNode }

  const requiredKeys = [
    { kind: 'exec', key: 'exec', value: exec, what: 'the path of your program' },
    { kind: 'talos', key: 'talos_node', value: talosNode, what: 'this node’s address for talosctl' },
  ] as const
  for (const { kind, key, value, what: description } of requiredKeys) {
    if (slots === kind && value === null) {
      const message = `is ${kind}, but os.${key} is not set`
      errors.push({ ...muster.locationOf('os.slots'), message, hint: `set os.${key} too: ${description}` })
    } else if (value !== null && !['auto', 'none', kind].includes(slots)) {
      const message = `has no effect: os.slots is ${slots}`
      const hint = `remove this key, or set os.slots to ${kind}, which uses it`
      errors.push({ ...muster.locationOf(`os.${key}`), message, hint })
    }
  }

  if (exec === null) return settings
  optionalFiles.add('to install OS upgrades', ({ warnings }) => {
    if (isExecutable(exec)) return
    warnings.push({
      code: 'config.no-program',
      message: `${formatLocation(muster.locationOf('os.exec'))}: ${exec} is missing or not executable`,
      hint:
        findNoexecMount(exec)?.hint ??
        'install the program at that path and run `chmod +x` on it: until then, this machine cannot install OS upgrades',
    })
  })
  return settings
}

/** Whether the file is executable. Callers only warn if it is not, because the file's disk may not be mounted yet. */
function isExecutable(path: string): boolean {
  try {
    accessSync(path, constants.X_OK)
    return true
  } catch {
    return false
  }
}

/** Validates the registry settings at startup. Otherwise a typo would surface in the middle of an upgrade. */
function readRegistries(inputs: FileInputs): ReadonlyMap<string, RegistrySettings> {
  const { muster, errors } = inputs
  const location = muster.locationOf('os.registries')
  const registries = new Map<string, RegistrySettings>()

  for (const entry of muster.values.os?.registries ?? []) {
    const { host, mirror, username, password_file: passwordFile, ca_file: caFile } = entry
    const name = host === undefined ? null : (parseReference(`${host}/any/image`)?.registry ?? null)

    const addError = (message: string, hint: string): void => void errors.push({ ...location, message, hint })
    if (name === null) addError('has an entry without a host', 'add a host key with the registry’s host name')
    else if (registries.has(name)) addError(`has two entries for ${host}`, 'remove the duplicate entry')
    if ((username === undefined) !== (passwordFile === undefined)) {
      addError(
        `has ${passwordFile === undefined ? 'a user name without a password' : 'a password without a user name'}`,
        'set both username and password_file, or neither',
      )
    }

    const purpose = `to pull OS images from ${host}`
    const passwords =
      passwordFile === undefined
        ? null
        : inputs.optionalFiles.add(purpose, (findings) =>
            readRegistryPasswords(
              resolveRelativeToFile(location.file, passwordFile),
              { registry: name, username },
              location,
              findings,
            ),
          )

    if (name === null) continue
    registries.set(name, {
      mirror: mirror ?? null,
      ...(entry.plain_http && { isPlainHttp: true }),
      username: username ?? null,
      passwords,
      caFile:
        caFile === undefined
          ? null
          : trackCaFile(resolveRelativeToFile(location.file, caFile), location, purpose, inputs),
    })
  }
  return registries
}

const CA_FILE_BYTES_MAX = 4 * 1024 * 1024

/** On the machine itself, returns the path even if the file is unusable, because each connection reads it again. */
export function trackCaFile(
  path: string,
  location: ConfigLocation,
  purpose: string,
  { optionalFiles, isForOtherMachines }: FileInputs,
): string | null {
  const trackedFile = optionalFiles.add(purpose, ({ errors }) => readCaCertificates(path, location, errors))
  return isForOtherMachines ? trackedFile.current : path
}

function readCaCertificates(path: string, location: ConfigLocation, errors: ConfigIssue[]): string | null {
  const pemText = readConfigFile(path, false, errors, location, CA_FILE_BYTES_MAX)?.text
  if (pemText === undefined) return null
  if (pemText.includes('-----BEGIN CERTIFICATE-----')) return path

  const hint = 'name a PEM file with the certificate of your certificate authority'
  errors.push({ ...location, message: `the CA file ${path} contains no PEM certificate`, hint })
  return null
}
