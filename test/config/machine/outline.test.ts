import { expect, it } from 'vitest'
import { describeOutlineChanges, summarizeMachineConfig } from '../../../src/config/machine/outline.ts'
import { SSH_KEY } from './examples.ts'

it('the summary of cloud-config changes in an upgrade hides passwords and ignores key order', () => {
  const before = summarizeMachineConfig({
    users: [{ name: 'anna', passwd: 's3cret', ssh_authorized_keys: [SSH_KEY] }],
    ntp: { pools: [], servers: [] },
  })
  const after = summarizeMachineConfig({
    users: [{ name: 'anna', passwd: 'other' }],
    ntp: { servers: [], pools: [] },
    write_files: [{ path: '/etc/a', content: Buffer.from('s3cret') }],
  })
  expect(describeOutlineChanges(before, after)).toEqual([
    'takes out the SSH key …dGFsbDEy anna@laptop of anna',
    'changes the account anna',
    'adds the file /etc/a',
  ])
  expect(JSON.stringify([before, after])).not.toContain('s3cret')
})
