/** The ledger app: one pod that appends two rows a second to its two volumes, and logs what it has found and written. */
import { stringify } from 'yaml'
import { readTextOrNull } from '../../../src/host/base/files/read.ts'
import { SHELL_IMAGE, STORAGE_CLASS } from '../../kubernetes/workloads/schemas.ts'
import { type LabHost, pathOn } from '../../machines/host.ts'
import type { LedgerEvent, Row } from './oracle.ts'

export const APP = 'ledger'
export const CLAIM = `default/${APP}`
/** The pod's second claim, which gets each row just after the first. */
export const JOURNAL_CLAIM = `${CLAIM}-journal`
/** The file in each volume. */
export const ROWS_FILE = 'rows'

/** The log is in memory. A row whose line is lost in a power cut was never acknowledged. */
const LOG = '/run/ledger.log'

/** Each log line ends with a full stop, so that the line of a killed pod is recognised as incomplete. */
const SCRIPT = `run=$HOSTNAME.$RANDOM
data=/mnt/${ROWS_FILE} journal=/srv/${ROWS_FILE}
rows() { touch $1 && sync $1 $(dirname $1) && tr -s '\\0\\n' ' ' <$1; }
found=$(rows $data) && mirrored=$(rows $journal) || exit
printf '\\nread %s | %s .\\n' "$found" "$mirrored" >>${LOG}
cp $data $journal.new && sync $journal.new && mv $journal.new $journal && sync /srv || exit
for ((n = 1; ; n++)); do
  for file in $data $journal; do printf '\\n%s\\n' $run.$n >>$file && sync $file || exit; done
  echo "acknowledged $run.$n ." >>${LOG}
  sleep 0.5
done`

const metadata = { name: APP, namespace: 'default' }
const labels = { app: APP }
const MOUNTS = [
  { name: APP, mountPath: '/mnt' },
  { name: `${APP}-journal`, mountPath: '/srv' },
]

export const MANIFEST: string = [
  ...MOUNTS.map(({ name }) => ({
    apiVersion: 'v1',
    kind: 'PersistentVolumeClaim',
    metadata: { ...metadata, name, annotations: { 'muster.dev/failover': 'true' } },
    spec: {
      accessModes: ['ReadWriteOnce'],
      storageClassName: STORAGE_CLASS,
      resources: { requests: { storage: '1Gi' } },
    },
  })),
  {
    apiVersion: 'apps/v1',
    kind: 'Deployment',
    metadata,
    spec: {
      strategy: { type: 'Recreate' },
      selector: { matchLabels: labels },
      template: {
        metadata: { labels },
        spec: {
          containers: [
            {
              name: APP,
              image: SHELL_IMAGE,
              command: ['bash', '-c', SCRIPT],
              volumeMounts: MOUNTS,
            },
          ],
          volumes: MOUNTS.map(({ name }) => ({ name, persistentVolumeClaim: { claimName: name } })),
        },
      },
    },
  },
]
  .map((object) => stringify(object, { aliasDuplicateObjects: false }))
  .join('---\n')

export const parseRows = (text: string): Row[] => text.match(/[^\s\0]+/g) ?? []

export function parseLog(text: string, machine: string): LedgerEvent[] {
  return [...text.matchAll(/^(read|acknowledged) (.*) \.$/gm)].map(([, kind, rest = '']) => {
    if (kind !== 'read') return { kind: 'acknowledged', row: rest }
    const [rows = [], journal = []] = rest.split('|').map(parseRows)
    return { kind, where: `the copy that the app started on, on ${machine},`, rows, journal }
  })
}

/** Follows the app's log on one machine, across reboots. */
export class AppLog {
  readonly host: LabHost
  /** The log's path on the test host, which differs for each boot. */
  #path = ''
  #offset = 0

  constructor(host: LabHost) {
    this.host = host
  }

  /** Returns the events since the last call. */
  read(): LedgerEvent[] {
    const path = this.#currentPath()
    const text = path === null ? null : readTextOrNull(path)
    if (path === null || text === null) return []

    const start = path === this.#path ? this.#offset : 0
    this.#path = path
    this.#offset = text.lastIndexOf('\n') + 1
    return parseLog(text.slice(start, this.#offset), this.host.name)
  }

  #currentPath(): string | null {
    try {
      return pathOn(this.host, LOG)
    } catch {
      // The machine is powered off.
      return null
    }
  }
}
