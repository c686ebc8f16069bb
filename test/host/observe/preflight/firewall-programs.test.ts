/** Tests the firewall checks with programs that fail. */
import { describe, expect, it } from 'vitest'
import { CLUSTER } from '../../../../sim/engine/defaults.ts'
import { checkFirewalls } from '../../../../src/host/observe/preflight/firewall/firewall.ts'
import { readFirewalld } from '../../../../src/host/observe/preflight/firewall/firewalld.ts'
import { useOnlyPrograms } from '../../base/faults.ts'

describe('the rules of firewalld', () => {
  const firewallCmd = (failingOption: string): string => `case $1 in
    ${failingOption}) echo 'Error: Did not receive a reply' >&2; exit 36 ;;
    --get-default-zone) echo public ;;
    --list-all-zones) printf 'public (active)\\n  target: default\\n  services: muster\\n' ;;
    --info-service=muster) printf 'muster\\n  ports: 7946/tcp\\n' ;;
  esac`

  it('include the ports of a zone’s services', async () => {
    useOnlyPrograms({ 'firewall-cmd': firewallCmd('--other') })
    expect((await readFirewalld())?.rules).toMatchObject([
      { allows: true, ports: ['7946/tcp'] },
      { allows: false },
    ])
  })

  it.each(['--get-default-zone', '--info-service=muster'])(
    'are unknown if `firewall-cmd %s` fails',
    async (option) => {
      useOnlyPrograms({ 'firewall-cmd': firewallCmd(option) })
      expect(await readFirewalld()).toMatchObject({ rules: null })
    },
  )
})

describe('the check of plain firewall rules', { tags: ['root'] }, () => {
  async function checkWith(programs: Record<string, string>) {
    useOnlyPrograms({ 'iptables-save': '', iptables: '', nft: `echo '{"nftables": []}'`, ...programs })
    return await checkFirewalls({
      cluster: CLUSTER,
      interfaceName: 'muster0',
      meshPort: 51_871,
      listen: ['0.0.0.0'],
      discovery: { mdns: false, peers: [], rendezvous: [] },
    })
  }

  it('also reads the legacy tables if iptables-save mentions them', async () => {
    const checks = await checkWith({
      'iptables-save':
        'echo "# Warning: iptables-legacy tables present, use iptables-legacy-save to see them" >&2',
      'iptables-legacy-save': `printf '*filter\\n:INPUT DROP [0:0]\\nCOMMIT\\n'`,
    })
    expect(checks.find(({ name }) => name === 'iptables-legacy')?.problems).toMatchObject([
      { code: 'firewall.blocks', hint: expect.stringContaining('iptables-legacy -I INPUT') },
    ])
  })

  it('does not pass if the list of rules is truncated', async () => {
    const checks = await checkWith({ nft: `echo '{"nftables": ['` })
    expect(checks.find(({ name }) => name === 'nftables')).toMatchObject({ untested: true, problems: [] })
  })
})
