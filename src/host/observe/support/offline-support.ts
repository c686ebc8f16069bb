/** Collects the files for a support archive directly from disk when the daemon is not running. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { ClusterSettings } from '../../../core/base/settings.ts'
import type { Token } from '../../../core/base/token.ts'
import {
  passwordEncodings,
  passwordsInFiles,
  type SettingsWithPasswords,
  tokenEncodings,
} from '../journal/daemon-secrets.ts'
import { createDistributionLog, listSecretPaths } from '../journal/distribution-logs.ts'
import { startJournal } from '../journal/journal.ts'
import { readSecretsIn } from '../journal/known-secrets.ts'
import { Redactor } from '../journal/redactor.ts'
import type { DaemonPaths } from '../leftover-services.ts'
import { CHECK_NAMES, reportCheck } from '../preflight/checks.ts'
import { checkEnvironment, type PreflightConfig } from '../preflight/environment.ts'
import { type SupportFileChunk, supportFiles } from './support-files.ts'

export type { SupportFileChunk } from './support-files.ts'

export interface OfflineSupportOptions {
  readonly config: DaemonPaths &
    SettingsWithPasswords &
    Omit<PreflightConfig, 'cluster' | 'mayServe'> & {
      readonly settings: { readonly cluster: ClusterSettings }
      readonly token: Token
    }
  readonly version: string
  /** The contents of the configuration files by file name, with secrets removed. */
  readonly settings: Readonly<Record<string, string>>
}

export async function* offlineSupportFiles(
  { config, version, settings }: OfflineSupportOptions,
  signal: AbortSignal,
): AsyncGenerator<SupportFileChunk> {
  const { cluster } = config.settings
  const secrets = [
    ...tokenEncodings(config.token),
    ...passwordEncodings(config),
    ...passwordsInFiles(config),
    ...(await readSecretsIn(listSecretPaths(config))),
  ]

  const kind = (['k3s', 'k0s', 'etcd'] as const).find((name) => existsSync(join(config.stateDirectory, name)))
  const journal = startJournal({
    log: { subscribe: () => () => undefined },
    unit: 'muster.service',
    program: () => (kind === undefined ? null : createDistributionLog(kind, config)),
    secrets: async () => secrets,
  })

  const checkResults = CHECK_NAMES.map((name) => reportCheck(name, { ...config, cluster, mayServe: true }))
  const sources = {
    version,
    status: null,
    history: [],
    events: [],
    paths: () => ({}),
    checks: async () => [
      ...(await Promise.all(checkResults)),
      ...(await checkEnvironment({ cluster, peers: [] })),
    ],
    settings: () => settings,
    journal,
    redactor: new Redactor(secrets),
  }
  yield* supportFiles(sources, signal)
}
