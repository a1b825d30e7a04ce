// The command line flags of this process with their values.

import { useAddressField } from '../address';
import { useApi } from '../api';
import { FilterField, useFilter } from '../filter';
import { Answered, Card, DataTable, Empty, Page } from '../parts';

export default function FlagsPage() {
  const [text, setText] = useAddressField('search');
  const filter = useFilter(text);
  const flags = useApi<Record<string, string>>('status/flags');
  return (
    <Page title="Flags">
      <FilterField value={text} onChange={setText} filter={filter} example="part of a name or value" />
      <Card>
        <Answered of={flags}>
          {(all) => {
            const rows = Object.entries(all).filter(([name, value]) => filter.matches({ [name]: value, [`--${name}`]: value }));
            if (rows.length === 0) return <Empty title="No flag matches" />;
            return (
              <DataTable
                label="Flags"
                rows={rows}
                id={([name]) => name}
                columns={[
                  { title: 'Flag', cell: ([name]) => <span className="mono">--{name}</span>, sort: ([name]) => name },
                  { title: 'Value', cell: ([, value]) => <span className="mono">{value || '""'}</span>, sort: ([, value]) => value },
                ]}
              />
            );
          }}
        </Answered>
      </Card>
    </Page>
  );
}
