/** What the stories take from the pages. It is apart so that `npm test` can tell that they still have it. */
import { command, shownFile } from '../../lab/manual/pages.ts'

const README = 'README.md'

export const SHOP_FILE = shownFile('docs/new-machines.md', 'token:')

export const STORY = {
  newToken: command(README, 'muster token new'),
  build: command(README, 'sudo muster image build machines.yaml'),
  serve: command(README, 'sudo muster image serve'),
  kubeconfig: command(README, 'muster --cluster shop-12 kubeconfig'),
  upgrade: command(README, 'sudo muster image build machines.yaml &&'),
}
