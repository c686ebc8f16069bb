/** Checks that code uses the shared program runner and the injected clock, and lists the reason for each exception. */
import { DAEMON_CODE } from './features.ts'
import { type RuleViolation, type SourceFile, violationAt } from './source.ts'

interface Rule {
  readonly files: RegExp
  readonly pattern: RegExp
  readonly message: string
  /** Maps each exempt file, relative to src, to the reason. */
  readonly exceptions: Readonly<Record<string, string>>
}

const RULES: readonly Rule[] = [
  {
    files: /^src\//,
    pattern: /(?:from |import\()'(?:execa|node:child_process)'/g,
    message: 'run programs with runProgram',
    exceptions: {
      'host/base/resident-shell.ts': 'implements ResidentShell',
      'host/base/run-program.ts': 'implements runProgram and streamProgram',
      'host/base/start-program.ts': 'implements startProgram',
    },
  },
  {
    files: DAEMON_CODE,
    // I/O timeouts through `AbortSignal.timeout` or a socket's `setTimeout` method are allowed.
    pattern: /(?<!\.)\bset(?:Timeout|Interval)\b/g,
    message: 'a feature waits with context.clock',
    exceptions: {
      'features/apps/apps.ts': 'I/O timeout for refreshing the list of apps',
      'features/backups/list-backups.ts': 'I/O timeout for listing a destination',
      'features/backups/peers.ts': 'I/O timeout for a stalled download',
      'features/dashboard/assets.ts': 'the script runs in the browser',
      'features/disk-encryption/find-unlock-server.ts':
        'repeats a broadcast, also at boot without the daemon',
      'features/disk-encryption/unlock.ts': 'runs at boot, without the daemon',
      'features/volumes/free-space.ts': 'polls the free disk space while a real program writes',
    },
  },
]

export const sharedToolErrors = (source: SourceFile): RuleViolation[] =>
  RULES.filter(
    ({ files, exceptions }) => files.test(source.path) && !(source.path.slice('src/'.length) in exceptions),
  ).flatMap(({ pattern, message }) =>
    [...source.text.matchAll(pattern)].map(({ index }) => violationAt(source, index, message)),
  )

/** Returns the exempt files that no longer exist or no longer need their exception. */
export const unusedExceptions = (sources: readonly SourceFile[]): string[] =>
  RULES.flatMap(({ pattern, exceptions }) =>
    Object.keys(exceptions).filter(
      (file) => !sources.some(({ path, text }) => path === `src/${file}` && text.match(pattern)),
    ),
  )
