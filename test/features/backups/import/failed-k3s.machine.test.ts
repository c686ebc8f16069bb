/** Tests imports whose temporary k3s fails. They run in a network namespace, because k3s needs fixed ports. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { encodeToken } from '../../../../src/core/base/token.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { token } from '../fixtures.ts'

const MAIN = join(import.meta.dirname, '../../../../src/main.ts')

/** A k3s that logs its last flag, damages the data that it was given, and fails. */
const FAILING_K3S = `#!/bin/sh
[ "$1" = server ] || exec echo 'k3s version v1.33.10+k3s1 (52978a7f)'
for flag; do
  case $flag in --data-dir=*) find "\${flag#*=}" -type f -exec truncate -s 0 {} + ;; esac
done
echo "$flag" >>"$0.calls"
echo 'level=fatal msg="the database is malformed"' >&2
exit 1
`

it.for([
  ['convert SQLite to etcd', ['db/state.db'], '--cluster-init'],
  ['reset the etcd membership', ['db/etcd/member/snap/db', 'db/etcd/member/wal/0.wal'], '--cluster-reset'],
] as const)(
  'if k3s fails to %s, the import shows its error, keeps the original data and leaves no files',
  async ([, datastore, flag]) => {
    const [directory, output] = [testDirectory(), testDirectory()]
    const originals = [...datastore, 'tls/server-ca.crt', 'cred/passwd', 'token'].map((name) =>
      putFile(join(directory, 'data/server', name), 'original'),
    )
    const k3s = putFile(join(directory, 'k3s'), FAILING_K3S, 0o755)
    const tokenFile = putFile(join(directory, 'token'), encodeToken(token()), 0o600)

    const command = [process.execPath, MAIN, 'snapshot', 'import', join(output, 'old.backup')]
    const flags = ['--data-dir', join(directory, 'data'), '--k3s', k3s, '--token-file', tokenFile]
    const inNamespace = ['--net', 'sh', '-ec', 'ip link set lo up; exec "$@"', 'sh']
    expect(await execa('unshare', [...inNamespace, ...command, ...flags], { reject: false })).toMatchObject({
      exitCode: 1,
      stderr: expect.stringMatching(/could not convert a copy.*the database is malformed/s),
    })

    expect(readFileSync(`${k3s}.calls`, 'utf8')).toBe(`${flag}\n`)
    expect(originals.filter((path) => readFileSync(path, 'utf8') !== 'original')).toEqual([])
    expect(readdirSync(output)).toEqual([])
  },
)
