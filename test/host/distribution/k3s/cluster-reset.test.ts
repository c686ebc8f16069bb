import { describe, expect, it } from 'vitest'
import { wasReset } from '../../../../src/host/distribution/k3s/cluster-reset.ts'

describe('`k3s --cluster-reset`', () => {
  const line = (level: string, message: string): string =>
    `time="x" level=${level} msg=${JSON.stringify(message)}\n{"level":"info","msg":"closed etcd server"}\n`
  const after = 'restart without --cluster-reset flag now. Backup and delete the data'
  const done = `Managed etcd cluster membership has been reset, ${after}`

  it.each([
    ['v1.21', line('info', `Etcd is running, ${after}`)],
    ['v1.33', line('info', done)],
    ['v1.35', line('error', `Shutdown request received: ${JSON.stringify(done)}`)],
  ])(
    'counts as successful if its output contains the success message that k3s %s prints',
    (_release, output) => {
      expect(wasReset(output)).toBe(true)
    },
  )

  it.each([
    ['was terminated', line('info', 'Starting etcd for new cluster, cluster-reset=true')],
    [
      'has a token that does not match the datastore',
      line(
        'error',
        'Shutdown request received: "failed to save bootstrap data: bootstrap data already found and encrypted with different token"',
      ),
    ],
    [
      'reports that etcd was already reset',
      line(
        'fatal',
        'Error: start managed database: Managed etcd cluster membership was previously reset, please remove the cluster-reset flag and start k3s normally.',
      ),
    ],
  ])('counts as failed, regardless of the exit code, if k3s %s', (_why, output) => {
    expect(wasReset(output)).toBe(false)
  })
})
