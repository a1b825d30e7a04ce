// The HA pairs that send samples, and the replica of each whose samples are stored.

import { useApi } from '../api';
import { ago, plural, time } from '../format';
import { Answered, Card, type Column, DataTable, Empty, Page } from '../parts';

const EVERY_MS = 5000;

interface Pair {
  name: string;
  elected: string;
  electedAt: string;
  lastSeen: string;
}

const COLUMNS: Column<Pair>[] = [
  { title: 'Pair', cell: (pair) => <strong>{pair.name}</strong>, sort: (pair) => pair.name },
  { title: 'Elected replica', cell: (pair) => <span className="mono">{pair.elected}</span>, sort: (pair) => pair.elected },
  { title: 'Elected at', cell: (pair) => <span className="nowrap">{time(Date.parse(pair.electedAt))}</span>, sort: (pair) => Date.parse(pair.electedAt) },
  { title: 'Last seen', isNumber: true, cell: (pair) => ago(pair.lastSeen), sort: (pair) => Date.parse(pair.lastSeen) },
];

export default function PairsPage() {
  const answer = useApi<{ pairs: Pair[] }>('status/ha_pairs', {}, EVERY_MS);
  return (
    <Page title="HA pairs">
      <Answered of={answer}>
        {({ pairs }) =>
          pairs.length === 0 ? (
            <Empty title="No HA pair has sent samples">
              Give both servers of a pair the same external label cluster, and each its own __replica__, or the labels that norn.ha_pairs names.
            </Empty>
          ) : (
            <Card title={plural(pairs.length, 'pair')} aside="A series is stored from the elected replica, if that sends it.">
              <DataTable label="HA pairs" rows={pairs} columns={COLUMNS} id={(pair) => pair.name} />
            </Card>
          )
        }
      </Answered>
    </Page>
  );
}
