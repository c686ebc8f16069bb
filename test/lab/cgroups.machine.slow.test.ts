import { globSync } from 'node:fs'
import { expect, it } from 'vitest'
import { hierarchiesIn } from '../../lab/machines/cgroups.ts'
import { createLab } from '../../lab/machines/lab.ts'

it('with cgroup v1, the test lab creates a simulated machine’s cgroups below the cgroups of the test process', () => {
  const mounts = [
    '31 24 0:27 / /sys/fs/cgroup/unified rw,nosuid shared:10 - cgroup2 cgroup2 rw,nsdelegate',
    '32 24 0:28 / /sys/fs/cgroup/systemd rw shared:11 - cgroup cgroup rw,xattr,name=systemd',
    '33 24 0:29 /docker/1 /sys/fs/cgroup/cpu,cpuacct rw shared:12 - cgroup cgroup rw,cpu,cpuacct',
    '34 24 0:30 / /proc rw - proc proc rw',
  ]
  const own = ['3:cpu,cpuacct:/docker/1/2', '1:name=systemd:/user.slice', '0::/user.slice', '']
  expect(hierarchiesIn(mounts.join('\n'), own.join('\n'))).toEqual([
    {
      mountPoint: '/sys/fs/cgroup/systemd',
      options: 'name=systemd',
      parent: '/sys/fs/cgroup/systemd/user.slice',
    },
    {
      mountPoint: '/sys/fs/cgroup/cpu,cpuacct',
      options: 'cpu,cpuacct',
      parent: '/sys/fs/cgroup/cpu,cpuacct/2',
    },
  ])
})

it('with cgroup v2, the test lab creates a simulated machine’s cgroup at the root of the hierarchy', () => {
  const mounts = '31 24 0:27 / /sys/fs/cgroup rw,nosuid shared:10 - cgroup2 cgroup2 rw,nsdelegate\n'
  expect(hierarchiesIn(mounts, '0::/user.slice/session-1.scope\n')).toEqual([
    { mountPoint: '/sys/fs/cgroup', options: null, parent: '/sys/fs/cgroup' },
  ])
})

it('destroying a test lab removes the cgroups of its simulated machines, including child cgroups', async () => {
  const podCgroups = () => globSync('/sys/fs/cgroup/**/lab-*/of-a-pod')
  const program = { argv: ['/bin/false'], bundle: null } as const
  const lab = await createLab({ name: 'cgroups', hosts: 1, config: '', program })
  const [host] = lab.hosts
  if (host === undefined) throw new Error('there is one machine')
  // The machine sees its own cgroup as the root.
  const { stdout } = await host.exec(['cat', '/proc/self/cgroup'])
  const paths = new Set(stdout.split('\n').map((line) => line.split(':')[2]))
  expect([...paths].filter((path) => path !== '/' && path !== '/init')).toEqual([])
  await host.exec([
    'sh',
    '-c',
    'for d in $(dirname $(find /sys/fs/cgroup -maxdepth 2 -name cgroup.procs)); do mkdir $d/of-a-pod; done',
  ])
  expect(podCgroups()).not.toEqual([])
  await lab.destroy()
  expect(podCgroups()).toEqual([])
})
