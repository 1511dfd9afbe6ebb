import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.nio.charset.StandardCharsets;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.LogicalType;
import org.apache.avro.LogicalTypes;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.util.internal.Accessor;

/** Prints for each pair of schemas Java's verdict, the intended differences, and Java's spelling of the reader. */
public class Oracle {
    public static void main(String[] arguments) throws IOException {
        ObjectMapper mapper = new ObjectMapper();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        PrintWriter output = new PrintWriter(System.out, false, StandardCharsets.UTF_8);
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            JsonNode pair = mapper.readTree(line);
            Schema reader = parse(pair.get("reader").asText());
            Schema writer = parse(pair.get("writer").asText());

            ObjectNode result = mapper.createObjectNode();
            result.put("verdict", verdict(reader, writer));
            ArrayNode differences = result.putArray("differences");
            if (isCompatible(reader, writer)) {
                Differences search = new Differences();
                search.visit(reader, writer);
                search.found.forEach(differences::add);
            }
            result.put("rewritten", reader.toString());
            output.println(result);
        }
        output.flush();
    }

    /** Parses without validating defaults, because that throws for some valid recursive schemas. */
    private static Schema parse(String text) {
        return new Schema.Parser().setValidateDefaults(false).parse(text);
    }

    private static String verdict(Schema reader, Schema writer) {
        try {
            return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType().name();
        } catch (AvroRuntimeException error) {
            // Java throws if a field's name and aliases match several fields. That is a refusal.
            if (!error.getMessage().contains("matches multiple fields")) {
                throw error;
            }
            return "INCOMPATIBLE";
        }
    }

    private static boolean isCompatible(Schema reader, Schema writer) {
        return verdict(reader, writer).equals("COMPATIBLE");
    }

    /** The kinds of change that Java's check passes, and that the registry refuses on purpose. */
    private static class Differences {
        final Set<String> found = new TreeSet<>();
        private final Set<List<String>> seenRecords = new HashSet<>();

        /** Searches a pair that is compatible for Java. */
        void visit(Schema reader, Schema writer) {
            if (writer.isUnion()) {
                writer.getTypes().forEach(branch -> visit(reader, branch));
                return;
            }
            switch (reader.getType()) {
                case UNION -> visitSelectedBranch(reader, writer);
                case RECORD -> visitFields(reader, writer);
                case ARRAY -> visit(reader.getElementType(), writer.getElementType());
                case MAP -> visit(reader.getValueType(), writer.getValueType());
                default -> {
                    if (!keepsMeaning(reader, writer)) {
                        found.add("meaning");
                    }
                }
            }
        }

        /** Java's check is content with any branch. A reader takes that of the same name, or else of an alias, or else the first. */
        private void visitSelectedBranch(Schema union, Schema writer) {
            Schema selected = union.getTypes().stream()
                .filter(branch -> branch.getType() == writer.getType()
                    ? !isNamed(branch) || SchemaCompatibility.schemaNameEquals(branch, writer)
                    : isCompatible(branch, writer))
                .sorted(Comparator.comparing((Schema branch) -> !branch.getFullName().equals(writer.getFullName()))
                    .thenComparing(branch -> !(isNamed(branch) && branch.getAliases().contains(writer.getFullName()))))
                .findFirst().orElseThrow();
            if (isCompatible(selected, writer)) {
                visit(selected, writer);
            } else {
                found.add("branch");
            }
        }

        private void visitFields(Schema reader, Schema writer) {
            if (!seenRecords.add(List.of(reader.getFullName(), writer.getFullName()))) {
                return;
            }
            for (Schema.Field field : reader.getFields()) {
                Schema.Field source = SchemaCompatibility.lookupWriterField(writer, field);
                if (source != null) {
                    visit(field.schema(), source.schema());
                } else if (!isUsable(field.schema(), Accessor.defaultValue(field))) {
                    found.add("default");
                }
            }
        }

        private static boolean isNamed(Schema schema) {
            return List.of(Schema.Type.RECORD, Schema.Type.ENUM, Schema.Type.FIXED).contains(schema.getType());
        }

        private static boolean isUsable(Schema schema, JsonNode value) {
            return switch (schema.getType()) {
                case UNION -> schema.getTypes().stream().anyMatch(branch -> isUsable(branch, value));
                case ENUM -> value.isTextual() && schema.hasEnumSymbol(value.asText());
                case FIXED -> value.isTextual() && value.asText().length() == schema.getFixedSize();
                case RECORD -> value.isObject() && schema.getFields().stream().allMatch(field -> hasUsableDefault(field));
                default -> schema.isValidDefault(value);
            };
        }

        /** The only object among the generated defaults is the empty one, which leaves each field to its own default. */
        private static boolean hasUsableDefault(Schema.Field field) {
            return field.hasDefaultValue() && isUsable(field.schema(), Accessor.defaultValue(field));
        }

        private static boolean keepsMeaning(Schema reader, Schema writer) {
            LogicalType read = reader.getLogicalType();
            LogicalType written = writer.getLogicalType();
            if (read instanceof LogicalTypes.Decimal wide && written instanceof LogicalTypes.Decimal narrow) {
                return wide.getScale() == narrow.getScale() && wide.getPrecision() >= narrow.getPrecision();
            }
            if (read == null) {
                return !(written instanceof LogicalTypes.Decimal && reader.getType() == Schema.Type.STRING);
            }
            return written == null ? !List.of("decimal", "uuid").contains(read.getName()) : read.getName().equals(written.getName());
        }
    }
}
